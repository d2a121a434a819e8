// Suggests the name that was probably meant, for errors about an unknown option or field.
import { missing } from './missing.js'

/** Longer input gets no suggestion, because the edit distance takes quadratic time. */
const maxCompared = 64

/** Returns `; did you mean …?` with the closest name, or an empty string if none is similar. */
export const didYouMean = (written: string, names: readonly string[]): string => {
  const similar = findSimilarName(written, names)
  return similar === undefined ? '' : `; did you mean ${similar}?`
}

/** Returns the name that is closest to `written`, ignoring case, or undefined if none is similar. */
export const findSimilarName = (written: string, names: readonly string[]): string | undefined => {
  if (written.length > maxCompared) return undefined
  const distances = names.map((name) => computeDistance(written.toLowerCase(), name.toLowerCase()))
  const least = Math.min(...distances)
  const isSimilar = least <= Math.max(1, written.length / 3)
  return isSimilar ? names[distances.indexOf(least)] : undefined
}

/** Returns the edit distance: how many letters must be inserted, removed or replaced to turn `a` into `b`. */
export const computeDistance = (a: string, b: string): number => {
  let row = Array.from({ length: b.length + 1 }, (_, i) => i)
  for (let i = 1; i <= a.length; i++) {
    const next = [i]
    for (let j = 1; j <= b.length; j++) {
      const replacement = (row[j - 1] ?? missing()) + (a[i - 1] === b[j - 1] ? 0 : 1)
      const removal = (row[j] ?? missing()) + 1
      const insertion = (next[j - 1] ?? missing()) + 1
      next.push(Math.min(replacement, removal, insertion))
    }
    row = next
  }
  return row[b.length] ?? missing()
}
