// Checks the API keys of `--api-key-file` and of `CARILLON_API_KEY`, and returns their lines. Errors never repeat a key.
import { NodeError } from '../../shared/errors.js'
import { backendSettings, parseApiKeyLine } from '../auth/api-key-lines.js'
import { findBrokenRule, refuse } from './validate.js'

/** Returns the key of a line, and throws if the line is invalid. `location` names the line in the error message. */
const checkLine = (line: string, location: string): string => {
  try {
    const { key } = parseApiKeyLine(line)
    const rule = findBrokenRule('apiKey', key)
    return rule ? refuse('has a key that', rule) : key
  } catch (error) {
    throw error instanceof NodeError ? new NodeError(error.code, `${location} ${error.message}`) : error
  }
}

/** Returns the line of the key in `CARILLON_API_KEY`. Without settings, that key has every permission but `admin`. */
export const parseApiKeyVariable = (text: string): string => {
  const written = text.trim()
  const line = /\s/.test(written) ? written : `${written} ${backendSettings}`
  checkLine(line, 'apiKey (CARILLON_API_KEY)')
  return line
}

/** Returns the lines of a key file that have a key, without their comments. Throws NodeError `bad_option`. */
export const parseApiKeyFile = (text: string, file: string): readonly string[] => {
  const lines: string[] = []
  const lineNumberByKey = new Map<string, number>()
  for (const [index, written] of text.split(/\r\n?|\n/).entries()) {
    const line = written.replace(/(?:^|\s)#.*/, '').trim()
    if (line === '') continue
    const location = `line ${index + 1} of ${file}`
    const key = checkLine(line, location)
    const first = lineNumberByKey.get(key)
    if (first !== undefined) refuse(location, `repeats the key of line ${first}: keep one of them`)
    lineNumberByKey.set(key, index + 1)
    lines.push(line)
  }

  if (lines.length === 0) refuse(file, `has no key: add one with: echo "$(openssl rand -hex 24) publish=*" >> ${file}`)
  return lines
}
