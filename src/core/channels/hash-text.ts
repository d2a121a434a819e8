// A fast hash for names and settings. It is not cryptographic.

/** Returns a 32-bit hash of a text, with the prime of FNV-1a. Nodes compare the results, so it must not change. */
export const hashText = (text: string): number => {
  let hash = 1
  for (const character of text) hash = Math.imul(hash ^ character.charCodeAt(0), 0x01000193)
  return hash
}
