// Measures and bounds the size of a chat. Every request parses the whole chat, and every turn copies and serializes it,
// on the thread that also streams the responses of all other users.
import type { UIMessage } from 'ai'

export const chatLimits = {
  /** The default of the option `maxChatBytes`. */
  bytes: 16 * 2 ** 20,
  /** How many times as large a chat may be with the messages that an edit or a regeneration is about to replace. */
  withReplaced: 2,
  /** What each object, array, string or other JSON value counts, in addition to its characters. */
  valueBytes: 64,
}

/** Returns about how many bytes these messages take in memory, with their attached files. */
export const measureChat = (messages: readonly UIMessage[]): number => {
  const unvisited: unknown[] = [messages]
  let bytes = 0
  while (unvisited.length > 0) {
    const value = unvisited.pop()
    bytes += chatLimits.valueBytes
    if (typeof value === 'string') bytes += value.length
    if (typeof value !== 'object' || value === null) continue
    for (const [key, child] of Object.entries(value)) {
      bytes += key.length
      unvisited.push(child)
    }
  }
  return bytes
}
