import type { Record } from '../../core/log/record.js'
import type { Batch, Direct, FetchResponse, MemberState, Message } from '../../core/mesh/message.js'
import { isOfObserver } from '../../core/observer/message.js'
import { protocols } from './protocol.js'

const tracesSince = 2
const forgottenSince = 3
const keyTermsSince = 4
const clocksSince = 5
const batchesSince = 6
const endsSince = 9
const forwardIdsSince = 10

const withoutClocks = ({ clocks: _, ...rest }: MemberState): MemberState => rest

const olderRecord = <R extends Record>(record: R, protocol: number): R => {
  const { traceparent, seen, holdMs, more, forwardId, ...rest } = record
  if (traceparent === undefined && seen === undefined && more === undefined && forwardId === undefined) return record
  return {
    ...rest,
    ...(traceparent !== undefined && protocol >= tracesSince && { traceparent }),
    ...(seen !== undefined && protocol >= keyTermsSince && { seen, holdMs }),
    ...(more !== undefined && protocol >= batchesSince && { more }),
  } as R
}

const olderRecords = <M extends Batch | FetchResponse>(message: M, protocol: number): M => ({
  ...message,
  records: message.records.map((record) => olderRecord(record, protocol)),
})

/** Removes the fields that were added after this protocol. */
const olderForm = (message: Direct, protocol: number): Direct => {
  if (message.type === 'batch' || message.type === 'copies')
    return protocol < forwardIdsSince ? olderRecords(message, protocol) : message
  if (message.type === 'heartbeat' && protocol < clocksSince)
    return { ...message, claims: message.claims.map(withoutClocks) }
  if (message.type === 'state' && protocol < forgottenSince) {
    const { forgotten: _, ...rest } = message
    return rest
  }
  if (message.type === 'sync' && protocol < endsSince) {
    const { returned, ends: _, ...rest } = message
    return protocol < forgottenSince || returned === undefined ? rest : { ...rest, returned }
  }
  return message
}

/** Returns the message in the form that peers with this protocol understand. */
export const downgrade = (message: Message, protocol: number): Message => {
  if (message.type === 'forward' && protocol < forwardIdsSince)
    return { ...message, messages: message.messages.map(({ forwardId: _, ...newMessage }) => newMessage) }
  if (protocol >= protocols.max || isOfObserver(message)) return message
  return message.type === 'relay'
    ? { ...message, message: olderForm(message.message, protocol) }
    : olderForm(message, protocol)
}
