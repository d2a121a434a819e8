import { say } from './terminal.js'

const width = 24
const everyPlainMs = 5000

/** Draws a progress bar for a share from 0 to 1. */
export const bar = (share: number): string => {
  const full = Math.round(Math.min(1, share) * width)
  return '#'.repeat(full) + '.'.repeat(width - full)
}

/** Shows progress on standard error. On a terminal, one line is updated. */
export class ProgressLine {
  readonly #live = process.stderr.isTTY === true
  #saidMs = performance.now()

  /** Shows the text on a terminal only. */
  show(text: string): void {
    if (this.#live) process.stderr.write(`\r\u001b[K${text}`)
  }

  /** Shows the text. Without a terminal, it prints a line at most every five seconds. */
  tell(text: string): void {
    if (this.#live) this.show(text)
    else if (performance.now() >= this.#saidMs + everyPlainMs) {
      this.#saidMs = performance.now()
      say(text)
    }
  }

  /** Removes the progress line and prints the last text, if any. */
  end(text = ''): void {
    if (this.#live) process.stderr.write('\r\u001b[K')
    if (text !== '') say(text)
  }
}
