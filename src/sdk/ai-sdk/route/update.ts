// Finds which messages a tab lacks, without any state in the route. Each message has a digest that covers it and all
// earlier ones. A tab names some of its digests, and gets what follows the last one that is still valid.
import type { UIMessage } from 'ai'
import type { ChatUpdate, Version } from '../protocol.js'

/** Returns the JSON of the `ChatUpdate` for a tab that has the digests `known`. */
export const formatUpdate = (
  { channel, version }: { readonly channel: string; readonly version: Version },
  messages: readonly UIMessage[],
  known: ReadonlySet<string>,
): string => {
  const texts = messages.map((message) => JSON.stringify(message))
  const digests = texts.map(createDigester())
  const kept = digests.findLastIndex((digest) => known.has(digest)) + 1

  // The messages are serialized only once, because they may have megabytes.
  const fields: Omit<ChatUpdate, 'messages'> = { channel, version, kept, digests: digests.slice(kept) }
  return `${JSON.stringify(fields).slice(0, -1)},"messages":[${texts.slice(kept).join()}]}`
}

/**
 * Returns a function that hashes its argument together with all earlier ones, into 64 bits. It need not resist attacks,
 * because users could only mislead their own tabs.
 */
const createDigester = (): ((text: string) => string) => {
  const state = Int32Array.of(1, 2)
  return (text) => {
    let low = state[0] as number
    let high = state[1] as number
    for (let i = 0; i < text.length; i++) {
      low = Math.imul(low ^ text.charCodeAt(i), 0x9e3779b1)
      low ^= low >>> 15
      high = Math.imul(high + low, 0x85ebca6b)
      high ^= high >>> 13
    }
    state.set([low, high])
    return `${(high >>> 0).toString(36)}-${(low >>> 0).toString(36)}`
  }
}
