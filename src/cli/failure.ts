import { userInfo } from 'node:os'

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

/** Returns the name of the user that runs this process. In containers it may have none. */
const userName = (): string => {
  try {
    return userInfo().username
  } catch {
    return String(process.getuid?.())
  }
}

/** Returns the error for a file that can't be read. Its exit status is 2, because a restart changes nothing. */
export const unreadableFile = (path: string, code: string | undefined): Failure => {
  if (code !== 'EACCES') return new Failure(2, `the file ${path} can't be read (${code})`)
  const user = userName()
  return new Failure(2, `user ${user} may not read ${path}: chgrp ${user} ${path}; chmod 640 ${path}`)
}
