/** Prints a message for people on standard error. */
export const say = (text: string): void => {
  process.stderr.write(`${text}\n`)
}

/** Prints data on standard output. Resolves when it is written, so that a slow reader slows the command down. */
export const print = (text: string): Promise<void> =>
  new Promise((resolve) => {
    process.stdout.write(`${text}\n`, () => resolve())
  })

/** Prints data. Returns a promise only if the reader is slow. */
export const printSoon = (text: string): Promise<void> | undefined => {
  const { stdout } = process
  if (stdout.writableNeedDrain) return print(text)
  stdout.write(`${text}\n`)
  return undefined
}

const ignore = (): void => {}

/** Ends the command without a message when nothing reads its data any more, as with `| head -1`. */
export const endWithoutReader = (): void => {
  process.stdout.on('error', (error: NodeJS.ErrnoException) => process.exit(error.code === 'EPIPE' ? 0 : 1))
  process.stderr.on('error', ignore)
}

/** For servers and for commands that change something: they finish their work even if nothing reads their output. */
export const goOnWithoutReader = (): void => {
  process.stdout.removeAllListeners('error').on('error', ignore)
}

/** Makes Ctrl-C exit at once with status 130, after calling `lastWords`. Returns a function that undoes this. */
export const onInterrupt = (lastWords: () => void): (() => void) => {
  const end = (): void => {
    lastWords()
    process.exit(130)
  }
  process.once('SIGINT', end)
  return () => process.removeListener('SIGINT', end)
}

/** Makes text bold, if standard output is a terminal whose user allows colours. */
export const bold = (text: string): string => {
  const { NO_COLOR, TERM } = process.env
  return process.stdout.isTTY && !NO_COLOR && TERM !== 'dumb' ? `\u001b[1m${text}\u001b[22m` : text
}
