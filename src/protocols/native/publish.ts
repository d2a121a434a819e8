// Parses a publish request of the native API. The request holds one message, a batch of messages, a room member's new
// state, or a member's notice that it leaves the room.
import type { IncomingHttpHeaders } from 'node:http'
import {
  isLeaseDatabase,
  isPresenceName,
  joinPresenceName,
  leaseDatabaseOf,
  namesIn,
} from '../../core/channels/names.js'
import { BusError, type MessageFault } from '../../core/errors.js'
import { parseCursor } from '../../core/log/cursor.js'
import type { NewMessage } from '../../core/log/record.js'
import { computeVersion } from '../../core/presence/states.js'
import { type BusRequest, countNames, type PublishFormat } from '../../http/bus-request.js'
import { Fields, readInteger, readString, refuse, wrongType } from '../../json/fields.js'
import { toByteString } from '../../json/latin1.js'
import type { JsonReader } from '../../json/reader.js'
import {
  type ClaimSource,
  createClaim,
  createClaimSource,
  type Defaults,
  headerKey,
  itemReaders,
  type PublishItem,
  publishedOne,
  readMinCopies,
  toNewMessage,
} from '../publishing.js'
import { checkMember, interestReaders, readObjectText } from '../subscribing.js'
import { parseTraceparent } from '../traceparent.js'

/**
 * The parsers for the fields of one published item. Instead of `message`, a room member may send `state` to set its
 * status, or `leave`.
 */
const nativeReaders = {
  ...itemReaders,
  member: interestReaders.member,
  session: interestReaders.session,
  state: (reader: JsonReader) => readObjectText(reader, 'state'),
  state_version: (reader: JsonReader) => readInteger(reader, 'state_version', { min: 0, max: Number.MAX_SAFE_INTEGER }),
  leave: (reader: JsonReader): true => {
    const { at } = reader
    reader.skip()
    return reader.own(at, reader.at).trim() === 'true' || refuse('leave must be true')
  },
}

export const nativeItemFields = new Fields(nativeReaders)

type NativeItem = PublishItem & Omit<ReturnType<typeof nativeItemFields.read>, keyof PublishItem>

/** One message of a batch, or the reason why it could not be parsed. */
type BatchItem = NativeItem | BusError

/**
 * Converts one item of a publish request to a message for the core. An item with `state` or `leave` is addressed to the
 * hidden database that records who is present in rooms.
 */
const toMessage = (item: BatchItem, source: ClaimSource, defaults: Defaults): NewMessage => {
  if (item instanceof BusError) throw item
  const { channel: room = '', member, session, state, state_version: version, leave, key } = item
  if (version !== undefined && state === undefined) refuse('state_version needs state')
  if ((state ?? leave) === undefined) return toNewMessage(item, source, defaults)
  const { options, subject } = source
  if (member === undefined || !isPresenceName(room))
    return refuse('state and leave need member, and a channel that begins with presence:')
  if (item.message || item.channels || item.ttl || (state && leave))
    refuse('give one of state, leave and message; state and leave take neither channels nor ttl')
  if (leave && session === undefined) refuse('leave needs the session with which the member has subscribed')
  checkMember(member, session, options)
  // Normalize the JSON of the member's state. Member lists are later parsed and serialized again, and must then come
  // out unchanged.
  const tail = state === undefined ? 'left' : toByteString(JSON.stringify(JSON.parse(state)))
  if (tail.length > options.infoBytes) refuse(`state must be a JSON object of at most ${options.infoBytes} bytes`)
  // If the request has a `state_version`, the client is resending an earlier state. Store it as kind `copy`, which
  // cannot overwrite a newer state.
  const [kind, prefix] = version === undefined ? (['update', ''] as const) : (['copy', `${version} `] as const)
  const channel = joinPresenceName(room, member, leave ? (session ?? '') : '', leave ? 'left' : kind)
  const ttl = (2 * options.presenceTimeoutMs) / 1000
  const record = { channel, key, message: { head: '', tail: prefix + tail, ownId: undefined }, ttl }
  return toNewMessage(record, { options, subject, database: leaseDatabaseOf(source.database) }, defaults)
}

const readItems = (reader: JsonReader, source: ClaimSource): readonly BatchItem[] => {
  const { messagesPerRequest } = source.options
  if (reader.kind !== 'array') wrongType(reader, 'messages must be a list')
  const items: BatchItem[] = []
  const read = (): BatchItem => nativeItemFields.read(reader, 'each of messages', source)
  const skip = (error: unknown): BatchItem => {
    if (!(error instanceof BusError)) throw error
    reader.skip()
    return error
  }
  for (reader.open(); reader.nextItem(); ) {
    if (items.length === messagesPerRequest) refuse(`at most ${messagesPerRequest} messages at a time`)
    items.push(reader.attempt(read, skip))
  }
  return items.length > 0 ? items : refuse('messages must hold at least one message')
}

/** Checks each message of a refused batch alone, so that the client can send all good ones in its next request. */
const findFaults = (items: readonly BatchItem[], source: ClaimSource, { identity }: BusRequest): MessageFault[] =>
  items.flatMap((item, index) => {
    try {
      const { database, channel } = toMessage(item, source, {})
      if (!isLeaseDatabase(database)) for (const name of namesIn(channel)) identity.checkPublish?.(name)
      return []
    } catch (error) {
      if (!(error instanceof BusError)) throw error
      return { index, code: error.code, message: error.message }
    }
  })

/**
 * The range of sequence numbers with which a producer (a client) may number its messages. They must fit into 15 digits,
 * because a retry's idempotency key includes the number.
 */
const numbers = { min: 0, max: 1e14 }

const readProducer = (reader: JsonReader): string => {
  const id = readString(reader, 'producer')
  return /^[\w-]{16,64}$/.test(id) ? id : refuse('producer must be a random id of 16 to 64 letters, digits, - or _')
}

const readAck = (reader: JsonReader): 'all' | 'local' => {
  const ack = readString(reader, 'ack')
  return ack === 'all' || ack === 'local' ? ack : refuse('ack must be "all" or "local"')
}

export const publishFields = new Fields({
  ...nativeReaders,
  messages: readItems,
  producer: readProducer,
  sequence: (reader: JsonReader) => readInteger(reader, 'sequence', numbers),
  settled: (reader: JsonReader) => readInteger(reader, 'settled', numbers),
  ack: readAck,
  min_copies: readMinCopies,
})

const publishedMany: PublishFormat = ({ ids, copies, duplicates }) => {
  const known = `"message_ids":["${ids.join('","')}"],"copies":${copies}`
  if (!duplicates.includes(true)) return `{${known}}`
  return `{${known},"duplicates":[${duplicates.flatMap((isDuplicate, i) => (isDuplicate ? [i] : []))}]}`
}

/**
 * Wraps a response format for requests with `state` or `leave`, so that it returns version numbers, as shown in member
 * lists, instead of message ids. A message id would be useless, because nobody can subscribe to these updates.
 */
const withVersions =
  (format: PublishFormat): PublishFormat =>
  (outcome) => {
    const cursors = outcome.ids.map((id) => parseCursor(id, Number.POSITIVE_INFINITY))
    return format({
      ...outcome,
      ids: cursors.map((cursor) => `${computeVersion(cursor?.origins[0], cursor?.time ?? 0)}`),
    })
  }

/**
 * Handles `POST /{database}/bus/publish`, and a `publish` frame on a WebSocket. The response is sent later, when the
 * engine reports the outcome.
 */
export const publish = (
  request: BusRequest,
  body: JsonReader,
  headers: IncomingHttpHeaders = request.headers,
): void => {
  const source = createClaimSource(request)
  const item = publishFields.readBody(body, source)
  const { messages: items, ack = 'all', min_copies: minCopies = 1, producer, sequence, settled = sequence } = item
  if ((producer === undefined) !== (sequence === undefined)) refuse('give both producer and sequence, or neither')
  if ((settled ?? 0) > (sequence ?? 0)) refuse('settled must not be greater than sequence')
  const defaults: Defaults = {
    traceparent: item.traceparent ?? parseTraceparent(headers.traceparent),
    producer: producer
      ? { claim: createClaim(source, producer, undefined, settled), number: sequence ?? 0 }
      : undefined,
  }
  const header = headerKey(headers)
  if (ack === 'local' && minCopies > 1) refuse('ack "local" waits for one copy only: leave out ack or min_copies')
  const send = (messages: NewMessage[], format: PublishFormat): void => {
    const isPresence = isLeaseDatabase(messages[0]?.database ?? '')
    request.publish({ messages, ack, minCopies, format: isPresence ? withVersions(format) : format })
  }
  if (items) {
    if (
      item.channel !== undefined ||
      item.channels ||
      item.message ||
      item.state ||
      item.leave ||
      item.key !== undefined
    )
      refuse('give either messages, or channel and message')
    if (item.ttl !== undefined) refuse('ttl is for one message: give it to each of messages')
    if (header !== undefined) {
      throw new BusError('bad_key', 'an Idempotency-Key is for one message: give each of messages its own key')
    }
    const { messagesPerRequest } = source.options
    try {
      const messages = items.map((each) => toMessage(each, source, defaults))
      if (messages.some(({ database }) => database !== messages[0]?.database))
        refuse('send states and leaves in a request of their own, without other messages')
      if (countNames(messages) > messagesPerRequest)
        refuse(`at most ${messagesPerRequest} messages at a time, counting each channel of each`)
      send(messages, publishedMany)
    } catch (error) {
      // A batch with too many channels must be split anyway, and could make the node check half a million permissions.
      const names = items.reduce((sum, each) => sum + (('channels' in each && each.channels?.length) || 1), 0)
      if (error instanceof BusError && !error.limit && names <= messagesPerRequest)
        error.faults = findFaults(items, source, request)
      throw error
    }
    return
  }
  if (header !== undefined && item.key !== undefined && item.key !== header) {
    throw new BusError('bad_key', 'key and the Idempotency-Key header differ')
  }
  item.key ??= header
  send([toMessage(item, source, defaults)], publishedOne)
}
