// Bounds the size of a chat. Every request parses the whole chat, and every turn copies and serializes it, on the
// thread that also streams the responses of all other users.
import type { UIMessage } from 'ai'
import { createRefusal } from './refusal.js'

export const chatLimits = {
  /** The total length of all strings, including attached files. */
  characters: 32 * 2 ** 20,
  /** The number of objects, arrays, strings and other JSON values. */
  values: 100_000,
}

/** Throws `Refusal` if a turn would begin with a history beyond the limits. */
export const checkChatSize = (messages: readonly UIMessage[]): void => {
  const unvisited: unknown[] = [messages]
  let characters = 0
  let values = 0
  while (unvisited.length > 0) {
    const value = unvisited.pop()
    values++
    if (typeof value === 'string') characters += value.length
    if (typeof value === 'object' && value !== null) {
      for (const [key, child] of Object.entries(value)) {
        characters += key.length
        unvisited.push(child)
      }
    }
    const isTooLarge = characters > chatLimits.characters || values > chatLimits.values
    if (isTooLarge) throw createRefusal('too_large', 'This chat is too long. Start a new one.')
  }
}
