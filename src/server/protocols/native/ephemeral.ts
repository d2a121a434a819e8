// Checks that a published message may be ephemeral, and names its sender for the core and for subscribers.
import { hash } from 'node:crypto'
import { kindOf } from '../../../core/channels/names.js'
import { ephemeralLimits } from '../../../core/ephemeral/limits.js'
import type { DedupKey, NewMessage } from '../../../core/log/record.js'
import { createSizeError } from '../../../shared/errors.js'
import type { BaseRequest } from '../../http/base-request.js'
import { refuse } from '../../json/fields.js'

/** The length of a sender's name, which has 72 bits. */
const nameLength = 12

/** The last sender on each connection, which is usually also the next one. */
const lastSenders = new WeakMap<object, { readonly sender: string; readonly name: DedupKey }>()

const nameSender = (connection: object, sender: string): DedupKey => {
  const last = lastSenders.get(connection)
  if (last?.sender === sender) return last.name
  const name = { user: '', key: hash('sha256', sender, 'base64url').slice(0, nameLength) }
  lastSenders.set(connection, { sender, name })
  return name
}

/**
 * Returns a message whose dedup key is the name of its sender. That name is a hash of the user and the producer id.
 * Subscribers see it, but cannot use it to suppress the sender's messages. Throws NodeError if the message cannot be
 * ephemeral.
 */
export const toEphemeral = (message: NewMessage, { connection, memoryPrincipal = '' }: BaseRequest): NewMessage => {
  const { tenant, channel, tail, dedupKey } = message
  const { maxMessageBytes } = ephemeralLimits
  if (kindOf(tenant) === 'leases') refuse('state and leave cannot be ephemeral')
  if (dedupKey?.digest !== undefined) refuse('no node remembers the key of an ephemeral message: leave out the key')
  if (channel.length + tail.length > maxMessageBytes)
    throw createSizeError(
      `an ephemeral message is at most ${maxMessageBytes} bytes, with its channels`,
      maxMessageBytes,
    )

  const sender = `${memoryPrincipal}\0${dedupKey?.user ?? ''}\0${dedupKey?.key ?? ''}`
  return { ...message, dedupKey: nameSender(connection, sender) }
}
