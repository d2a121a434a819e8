// Finds the field that was probably meant by an unknown one. Unlike an option of a node, a field is seldom just
// misspelt: more often it has the name that another transport, library or product uses.
import { findSimilarName } from '../../shared/did-you-mean.js'

/** The words in each group are taken for each other. */
const synonyms = [
  ['cursor', 'from', 'since', 'after', 'offset', 'position', 'start', 'last'],
  ['channel', 'topic', 'room'],
  ['message', 'data', 'payload'],
  ['timeout', 'wait'],
]

/** A longer name gets no suggestion. One batch can have a thousand unknown fields, so each must be cheap. */
export const maxFieldLength = 32

/** Splits `snake_case`, `kebab-case` and `camelCase` into words in lower case. */
const splitWords = (name: string): string[] =>
  name.split(/[\W_]+|(?<=[a-z])(?=[A-Z])/).map((word) => word.toLowerCase())

/** True for swapped letters, as in `form` and `from`. In a short name, their edit distance is too large. */
const hasSameLetters = (a: string, b: string): boolean =>
  a.length === b.length && [...a].sort().join() === [...b].sort().join()

/** Returns the one of `names` that was probably meant by `written`, or undefined if there is none. */
export const findMeantField = (written: string, names: readonly string[]): string | undefined => {
  if (written.length > maxFieldLength) return undefined
  const similar = findSimilarName(written, names) ?? names.find((name) => hasSameLetters(name, written))
  if (similar) return similar

  // For example, `idempotency_key` has the word `key`, and `resume_after` a synonym of `from`.
  const words = splitWords(written)
  const related = synonyms.filter((group) => words.some((word) => group.includes(word))).flat()
  for (const word of [...words, ...related]) {
    const meant = names.find((name) => name === word || name === `${word}s`)
    if (meant) return meant
  }
  return undefined
}
