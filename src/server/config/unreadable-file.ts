// Explains why a file that an option names cannot be read.
import { userInfo } from 'node:os'
import { resolve } from 'node:path'
import { NodeError } from '../../shared/errors.js'
import { toKebabCase } from './options.js'

/**
 * Returns the name of the user that runs this process, or the numeric id if the user has no name, as in many
 * containers.
 */
const userName = (): string => {
  try {
    return userInfo().username
  } catch {
    return String(process.getuid?.())
  }
}

/** Converts an error of the file system to NodeError `bad_option`, which names the option and the full path. */
export const explainUnreadable = (error: unknown, file: string, option = 'file'): NodeError => {
  if (error instanceof NodeError) return error
  const { code } = error as NodeJS.ErrnoException
  const path = resolve(file)
  const flag = `--${toKebabCase(option)}`
  const user = userName()
  const message =
    code === 'EACCES'
      ? `user ${user} may not read ${path} (${flag}): chgrp ${user} ${path}; chmod 640 ${path}`
      : `the file ${path} of ${flag} can't be read (${code})`
  return new NodeError('bad_option', message)
}
