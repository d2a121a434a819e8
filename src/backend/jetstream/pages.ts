// Fetches pages of old messages from a stream, in one of two ways.
//
// A lookup asks the leader of the stream for the next message of one subject. It takes a round trip for each message,
// but passes any number of others, so it suits a quiet channel. A scan reads consecutive messages through a temporary
// consumer. A filtered consumer would do both, but NATS 2.9 allows it only one subject, and a channel's messages have
// two: its own, and the shared one.
import {
  deletedUpTo,
  type PageRange,
  type StreamMessage,
  type StreamPage,
  unseenFrom,
} from '../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import { createStartConfig, parseReplySubject } from './consumer.js'
import { type NatsAccess, nanosPerMs, requestMs } from './nats.js'
import { formatStreamName, formatSubject, streamFrom } from './streams.js'

export const pageLimits = {
  /** The maximum number of stream messages in one scanned page. */
  scanned: 1000,
  /**
   * The most channels that are read by lookups. A subscriber with more is served by scans, because each page would
   * begin with one lookup per channel.
   */
  channels: 64,
  /** The time after which a page of lookups is returned with the messages found so far. */
  lookupMs: 250,
  /** A lookup costs as much as scanning this many messages. After `probes` lookups, the cheaper way is chosen. */
  lookupCost: 32,
  probes: 8,
}

interface PageOptions extends NatsAccess, PageRange {
  readonly prefix: string
  readonly database: string
  /** Maximum bytes of a page. One message always fits. */
  readonly bytes: number
}

/** Returns the next page of a range. Rejects if the servers cannot provide it now. */
export const fetchPage = async (options: PageOptions): Promise<StreamPage> => {
  const { from, channels } = options
  const canLookUp = typeof from === 'number' && channels && channels.length <= pageLimits.channels
  return (canLookUp && (await lookUp(options, from, channels))) || scan(options)
}

/** Returns a page with the messages of these channels, or undefined if the range must be scanned. */
const lookUp = async (
  options: PageOptions,
  from: number,
  channels: readonly string[],
): Promise<StreamPage | undefined> => {
  const { manager, prefix, database, until } = options
  const name = formatStreamName(prefix, database)
  const before = await manager.streams.info(name)
  const known = streamFrom(before)
  // Only a scan notices messages that were deleted by hand, or that a new leader has not applied yet.
  if (deletedUpTo(known) >= known.first || known.last < until) return undefined
  const start = Math.max(from, known.first)
  const next = async (subject: string, seq: number) => {
    const query = { seq, next_by_subj: subject }
    const found = seq > until ? null : await manager.streams.getMessage(name, query)
    return { subject, found, seq: Math.min(found?.seq ?? until + 1, until + 1) }
  }
  const heads = await Promise.all(
    [undefined, ...channels].map((each) => next(formatSubject(prefix, database, each), start)),
  )
  const messages: StreamMessage[] = []
  const endMs = performance.now() + pageLimits.lookupMs
  let end = until
  for (let bytes = 0; ; ) {
    const { subject, found, seq } = heads.sort((a, b) => b.seq - a.seq).pop() ?? { subject: '', seq: until + 1 }
    if (!found || seq > until) break
    const { data, time } = found
    const message = { seq, storedMs: time.getTime(), batch: decodeBatch(data, database) }
    if (messages.push(message) === pageLimits.probes && seq - start < pageLimits.probes * pageLimits.lookupCost)
      return undefined
    bytes += data.length
    // Stop at a message whose idempotency key may have been used before on another channel. The core must scan the
    // messages before it to find out, so looking up later ones would be wasted.
    const needsScan =
      unseenFrom(message) < seq && message.batch?.messages.some(({ claim }) => claim?.digest !== undefined)
    if (needsScan || bytes >= options.bytes || performance.now() > endMs) {
      end = seq
      break
    }
    heads.push(await next(subject, seq + 1))
  }
  const after = await manager.streams.info(name)
  const stream = streamFrom(after)
  if (after.cluster?.leader !== before.cluster?.leader) return undefined
  // The stream may have dropped its oldest messages before a lookup has reached them.
  return {
    start: Math.max(start, stream.first),
    end,
    messages: messages.filter(({ seq }) => seq >= stream.first),
    stream,
  }
}

/** Returns a page with all messages of its part of the stream. */
const scan = async (options: PageOptions): Promise<StreamPage> => {
  const { manager, prefix, database, from, until, bytes } = options
  const stream = formatStreamName(prefix, database)
  const { name } = await manager.consumers.add(stream, {
    ...createStartConfig(from),
    ack_policy: 'none',
    replay_policy: 'instant',
    inactive_threshold: 2 * requestMs * nanosPerMs,
    mem_storage: true,
    num_replicas: 1,
  })
  try {
    const batch = Math.max(1, Math.min(pageLimits.scanned, until + 1 - (typeof from === 'number' ? from : 0)))
    let messages = await pull(options, `${stream}.${name}`, { batch, max_bytes: bytes })
    if (messages.length === 0) messages = await pull(options, `${stream}.${name}`, { batch: 1 })
    return toPage(messages, from, streamFrom(await manager.streams.info(stream)))
  } finally {
    manager.consumers.delete(stream, name).catch(() => {})
  }
}

/**
 * Builds a page from scanned messages, ending before the first one that was deleted. Throws if a lagging replica has
 * returned no messages, because that would look as if they had been deleted.
 */
export const toPage = (
  scanned: readonly StreamMessage[],
  from: PageRange['from'],
  stream: StreamPage['stream'],
): StreamPage => {
  const start = scanned[0]?.seq ?? stream.last + 1
  const messages = scanned.filter(({ seq }, i) => seq === start + i)
  const isLate =
    typeof from === 'number' ? Math.max(from, stream.first) > deletedUpTo(stream) : stream.lastMs >= from.sinceMs
  if (messages.length === 0 && stream.messages > 0 && isLate)
    throw new Error('a server has not caught up with the stream yet')
  return { start, end: start + messages.length - 1, messages, stream }
}

/** Requests the messages that a consumer has ready. `consumer` is the name of the stream, a dot and its own name. */
const pull = (
  { nats, connection, database }: PageOptions,
  consumer: string,
  limits: { batch: number; max_bytes?: number },
): Promise<readonly StreamMessage[]> =>
  new Promise((resolve, reject) => {
    const inbox = nats.transport.createInbox()
    const messages: StreamMessage[] = []
    let bytesLeft = limits.max_bytes ?? Number.POSITIVE_INFINITY
    const timer = setTimeout(() => end(new Error('the page took too long')), requestMs)
    const end = (error?: Error | null): void => {
      clearTimeout(timer)
      subscription.unsubscribe()
      if (error) reject(error)
      else resolve(messages)
    }
    const subscription = connection.subscribe(inbox, {
      callback: (error, message) => {
        // A status ends the request: there are no more messages, or its bytes are used up.
        if (error || message.headers?.code) return end(error)
        const delivered = parseReplySubject(message.reply)
        if (delivered) messages.push({ ...delivered, batch: decodeBatch(message.data, database) })
        // NATS 2.9 sends no status if the messages have exactly `max_bytes`, in which it counts subjects and headers.
        const { subject, reply = '', headers, data } = message
        bytesLeft -= Buffer.byteLength(`${subject}${reply}${headers ?? ''}`) + data.length
        if (delivered?.pending === 0 || messages.length === limits.batch || bytesLeft <= 0) end()
      },
    })
    const request = JSON.stringify({ no_wait: true, ...limits })
    connection.publish(`$JS.API.CONSUMER.MSG.NEXT.${consumer}`, request, { reply: inbox })
  })
