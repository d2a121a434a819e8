// Copies the frames that nodes send to each other. That is faster than encoding them, and isolates the nodes as well.
import { ByteSlice } from '../../../src/core/log/record.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import { decode, encode } from '../../../src/server/cluster/wire/codec.js'
import { PeerError } from '../../../src/server/cluster/wire/peer-error.js'
import { Violation } from '../checkers/violation.js'

/**
 * Returns a frozen deep copy. As on a real network, the sender then cannot change a frame after sending it, and one
 * receiver cannot change it for another.
 */
export const copy = <T>(value: T): T => copyOf(value, new Map()) as T

/**
 * As after decoding, records that share a dedup key or a position also share its copy, and payloads no longer point
 * into the sender's arena.
 */
const copyOf = (value: unknown, dedupKeys: Map<unknown, unknown>): unknown => {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof ByteSlice) return value.toString()
  if (Array.isArray(value)) return Object.freeze(value.map((each) => copyOf(each, dedupKeys)))
  const result: Record<string, unknown> = { ...value }
  for (const name in result) {
    const field = result[name]
    if (typeof field !== 'object') continue
    result[name] = dedupKeys.get(field) ?? copyOf(field, dedupKeys)
    if (name === 'dedupKey' || name === 'position') dedupKeys.set(field, result[name])
  }
  return Object.freeze(result)
}

/** Checks that peers can decode a message. They would close the link otherwise. */
export const checkWire = (message: PeerMessage): void => {
  const read = decode(encode(message))
  if (read instanceof PeerError) throw new Violation('bad frame', `${message.type}: ${read.message}`)
}
