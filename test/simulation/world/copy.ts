import { ByteSlice } from '../../../src/core/log/record.js'
import type { PeerMessage } from '../../../src/core/peer-messages.js'
import { decode, encode } from '../../../src/server/cluster/wire/codec.js'
import { PeerError } from '../../../src/server/cluster/wire/peer-error.js'
import { Violation } from '../checkers/violation.js'

/**
 * What goes over the wire is a value: nothing that the sender does later may change it, and no receiver may change it
 * for another. So a message is copied as it is sent, and the copy frozen.
 */
export const copy = <T>(value: T): T => copyOf(value, new Map()) as T

/** Records share their claim and position in a copy as they do after the wire, and their content no longer lies in the sender's store. */
const copyOf = (value: unknown, dedupKeys: Map<unknown, unknown>): unknown => {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof ByteSlice) return value.toString()
  if (Array.isArray(value)) return Object.freeze(value.map((each) => copyOf(each, dedupKeys)))
  const made: Record<string, unknown> = { ...value }
  for (const name in made) {
    const field = made[name]
    if (typeof field !== 'object') continue
    made[name] = dedupKeys.get(field) ?? copyOf(field, dedupKeys)
    if (name === 'dedupKey' || name === 'position') dedupKeys.set(field, made[name])
  }
  return Object.freeze(made)
}

/** Checks that peers can decode a message. They would close the link otherwise. */
export const checkWire = (message: PeerMessage): void => {
  const read = decode(encode(message))
  if (read instanceof PeerError) throw new Violation('wire', `${message.type}: ${read.message}`)
}
