/** 1 failed, 2 wrong usage, 3 not reachable or not ready, 130 interrupted. */
export type ExitCode = 1 | 2 | 3 | 130

/** Ends the command with this exit status and one line on standard error. An empty message prints nothing. */
export class Failure extends Error {
  override readonly name = 'Failure'
  constructor(
    readonly exitCode: ExitCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options)
  }
}
