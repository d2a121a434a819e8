// Output for the commands: data on standard output, messages for people on standard error, tables, progress and exit
// statuses.

import { stripVTControlCharacters } from 'node:util'

/**
 * The exit status of a failed command: 1 for a failure, 2 for wrong usage, 3 if no node is reachable or ready, 130 if
 * interrupted.
 */
type ExitCode = 1 | 2 | 3 | 130

/** Thrown to end a command with an exit status and a message on standard error. An empty message prints nothing. */
export class CommandError extends Error {
  override readonly name = 'Failure'
  constructor(
    readonly exitCode: ExitCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options)
  }
}

/** Prints a message for people on standard error. */
export const printMessage = (text: string): void => {
  process.stderr.write(`${text}\n`)
}

/** Prints data on standard output. Resolves when it is written, so that a slow reader slows the command down. */
export const print = (text: string): Promise<void> =>
  new Promise((resolve) => {
    process.stdout.write(`${text}\n`, () => resolve())
  })

const ignore = (): void => {}

/** Makes the command exit silently when its standard output is closed, as happens with `| head -1`. */
export const exitOnClosedOutput = (): void => {
  process.stdout.on('error', ({ code, message }: NodeJS.ErrnoException) => {
    if (code !== 'EPIPE') printMessage(`carillon: cannot write to standard output: ${message}`)
    process.exit(code === 'EPIPE' ? 0 : 1)
  })
  process.stderr.on('error', ignore)
}

/**
 * Keeps the process running when its standard output is closed. This is for servers and for commands that change
 * something, which must finish their work even if nobody reads their output.
 */
export const ignoreClosedOutput = (): void => {
  process.stdout.removeAllListeners('error').on('error', ignore)
}

/**
 * On Ctrl-C or SIGTERM, runs the callback `beforeExit`, waits for it, and then exits with status 130 or 143. Returns a
 * function that removes these signal handlers.
 */
export const onInterrupt = (beforeExit: () => unknown): (() => void) => {
  const end = async (signal: NodeJS.Signals): Promise<void> => {
    await beforeExit()
    process.exit(signal === 'SIGINT' ? 130 : 143)
  }
  process.once('SIGINT', end).once('SIGTERM', end)
  return () => process.removeListener('SIGINT', end).removeListener('SIGTERM', end)
}

/**
 * Wraps text in the ANSI style codes `on` and `off` (such as 1 and 22 for bold), if standard output is a terminal and
 * colours are not disabled.
 */
const applyStyle = (text: string, on: number, off: number): string => {
  const { NO_COLOR, TERM } = process.env
  const usesColor = process.stdout.isTTY && !NO_COLOR && TERM !== 'dumb'
  return usesColor ? `\u001b[${on}m${text}\u001b[${off}m` : text
}

export const bold = (text: string): string => applyStyle(text, 1, 22)

export const red = (text: string): string => applyStyle(text, 31, 39)

/** Truncates a line to the width of the terminal, because a line that wraps cannot be redrawn in place. */
export const truncateLine = (line: string, columns: number): string => {
  const text = stripVTControlCharacters(line)
  return text.length <= columns ? line : `${text.slice(0, columns - 1)}…`
}

/**
 * Returns terminal output that overwrites the previous text line by line, because clearing the screen first would
 * flicker.
 */
export const formatRedraw = (lines: readonly string[], rows: number, columns: number): string => {
  const cursorHome = '\u001b[H'
  const eraseRestOfLine = '\u001b[K'
  const eraseRestOfScreen = '\u001b[J'
  const shown = lines.slice(0, rows - 1).map((line) => `${truncateLine(line, columns)}${eraseRestOfLine}\n`)
  return cursorHome + shown.join('') + eraseRestOfScreen
}

/** Prints one screen. On a terminal it replaces the previous output; in a pipe or file it is appended. */
export const showScreen = async (lines: readonly string[]): Promise<void> => {
  const { isTTY, rows = 24, columns = 80 } = process.stdout
  await print(isTTY ? formatRedraw(lines, rows, columns) : [...lines, ''].join('\n'))
}

/** Wraps a long line between words so that it fits 80 columns, and indents the continuation lines. */
export const wrapLine = (line: string): string => {
  const end = line.lastIndexOf(' ', 80)
  const indent = ' '.repeat(Math.max(2, line.search(/\S/)))
  if (line.length <= 80 || end < indent.length) return line
  return `${line.slice(0, end)}\n${wrapLine(indent + line.slice(end).trimStart())}`
}

export type Cells = readonly (string | number)[]

/** Converts a column title to upper case, except for µ, whose capital looks like an M. */
export const toHeader = (title: string): string => title.replace(/[a-z]/g, (letter) => letter.toUpperCase())

/** Aligns rows in columns below a header. Numbers are aligned to the right. A table without rows has no lines. */
export const formatTable = (head: readonly string[], rows: readonly Cells[]): readonly string[] => {
  const texts = rows.map((row) => row.map(String))
  const widths = head.map((title, i) => Math.max(title.length, ...texts.map((row) => (row[i] ?? '').length)))
  const numeric = head.map((_, i) => texts.every((row) => /^[\d.,+×%-]*$/.test(row[i] ?? '')))
  const pad = (cell: string, i: number): string => {
    const columnWidth = widths[i] ?? 0
    return numeric[i] ? cell.padStart(columnWidth) : cell.padEnd(columnWidth)
  }
  const line = (cells: readonly string[]): string => cells.map(pad).join('  ').trimEnd()
  if (rows.length === 0) return []
  const header = bold(line(head.map(toHeader)))
  return [header, ...texts.map(line)]
}

/** Joins blocks of lines, such as tables, with a blank line between them. Empty blocks are skipped. */
export const joinBlocks = (...blocks: readonly (readonly string[])[]): readonly string[] =>
  blocks.flatMap((lines) => (lines.length > 0 ? ['', ...lines] : [])).slice(1)

const width = 16
const plainProgressIntervalMs = 5000

/** Draws a progress bar for a fraction from 0 to 1. */
export const formatBar = (share: number): string => {
  const full = Math.round(Math.min(1, share) * width)
  return '#'.repeat(full) + '.'.repeat(width - full)
}

/** Shows progress on standard error. On a terminal, one line is updated. */
export class ProgressLine {
  readonly #isTerminal = process.stderr.isTTY === true
  #printedAtMs = performance.now()

  /** Replaces the progress line with this text. Prints nothing if standard error is not a terminal. */
  show(text: string): void {
    if (this.#isTerminal) process.stderr.write(`\r\u001b[K${truncateLine(text, (process.stderr.columns || 80) - 1)}`)
  }

  /** Updates the progress line. If standard error is not a terminal, prints a new line at most every five seconds. */
  update(text: string): void {
    if (this.#isTerminal) this.show(text)
    else if (performance.now() >= this.#printedAtMs + plainProgressIntervalMs) {
      this.#printedAtMs = performance.now()
      printMessage(text)
    }
  }

  /** Removes the progress line, and prints `text` instead unless `text` is empty. */
  end(text = ''): void {
    if (this.#isTerminal) process.stderr.write('\r\u001b[K')
    if (text !== '') printMessage(text)
  }
}
