// Reads the files in which Linux describes a process and its limits.
import { readFileSync } from 'node:fs'

/** Returns the text of a file, or nothing if it cannot be read, as on systems other than Linux. */
export const tryRead = (path: string): string => {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return ''
  }
}
