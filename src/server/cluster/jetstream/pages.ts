// Fetches pages of old messages from a JetStream stream, in one of two ways.
//
// A lookup asks the JetStream stream's leader for the next message with a given subject. It costs one round trip per
// message, but skips all other subjects, so it suits a quiet channel. A scan reads all consecutive messages through a
// temporary consumer. A filtered consumer would be better than both, but NATS 2.9 can filter by only one subject, and a
// channel needs two: its own, and the subject shared by batches for several channels.
import { setTimeout as sleep } from 'node:timers/promises'
import type { ConsumerInfo } from '@nats-io/jetstream'
import {
  hasHoles,
  type JetStreamMessage,
  type JetStreamPage,
  type JetStreamStart,
  type LogRequest,
  type PageRange,
  unseenFrom,
} from '../../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import { createConsumerConfig, type Delivered, describeStart, parseReplySubject } from './consumer.js'
import { type JetStreamOptions, type NatsAccess, nanosPerMs, requestMs } from './nats.js'
import {
  fetchInfoFromLeader,
  formatStreamName,
  formatSubject,
  formatSubjectFilter,
  type TenantResult,
  toDescription,
} from './streams.js'

export const pageLimits = {
  /** The maximum number of JetStream messages in one scanned page. */
  maxScanned: 1000,
  /** The maximum number of JetStream messages in one page of a load. They are all committed in one step. */
  maxLoaded: 2000,
  /**
   * The maximum number of channels for which messages are looked up individually. For a subscriber with more channels
   * the JetStream stream is scanned instead, because each page would need at least one lookup per channel.
   */
  maxChannels: 64,
  /**
   * The time limit for filling a page by looking up messages one by one. The page is then returned with the messages
   * found so far.
   */
  maxLookupMs: 250,
  /** Looking up one message by its subject costs as much as scanning this many consecutive messages. */
  lookupCost: 32,
  /**
   * The number of single-message lookups after which the node checks whether reading the JetStream stream sequentially
   * would be cheaper. It switches to that if the wanted messages lie close together.
   */
  probes: 8,
  /** The maximum number of holes in one scanned page. Each costs a request to the JetStream stream's leader. */
  maxHoles: 256,
  /** The delay before a failed pull is retried. NATS 2.15 sometimes responds to a consumer's first pull with 503. */
  retryMs: 50,
}

const replicaLagReason = 'a server has not caught up with the stream yet'

interface PageOptions extends NatsAccess, PageRange {
  readonly prefix: string
  readonly tenant: string
  /** The maximum size of a page, in bytes. A page may always hold one message, however large. */
  readonly maxBytes: number
}

/**
 * Returns the next page of messages from a range of the JetStream stream. Rejects if the NATS servers cannot provide it
 * now.
 */
export const fetchPage = async (options: PageOptions): Promise<JetStreamPage> => {
  const { from, channels } = options
  const canLookUp = typeof from === 'number' && channels && channels.length <= pageLimits.maxChannels
  const page = canLookUp ? await lookUp(options, from, channels) : undefined
  return page ?? scan(options)
}

/**
 * Fetches a page of old messages by asking NATS for these channels' messages one at a time. Returns undefined if the
 * caller must instead read the whole range of the JetStream stream sequentially.
 */
const lookUp = async (
  options: PageOptions,
  from: number,
  channels: readonly string[],
): Promise<JetStreamPage | undefined> => {
  const { manager, prefix, tenant, until, purgedBefore = 0 } = options
  const name = formatStreamName(prefix, tenant)
  const before = await manager.streams.info(name)
  const streamBefore = toDescription(before)
  // Read the JetStream stream sequentially instead of looking up messages by subject, if messages were deleted manually
  // or a new stream leader has not caught up yet. Lookups would skip the missing messages without noticing. In a stream
  // with a purge, holes are expected.
  const hasUnexplainedHoles = hasHoles(streamBefore) && purgedBefore < streamBefore.first
  if (hasUnexplainedHoles || streamBefore.last < until) return undefined

  // `heads` has the next message of each subject. The page is built by taking the earliest of them again and again.
  const start = Math.max(from, streamBefore.first)
  const findNext = async (subject: string, seq: number) => {
    const query = { seq, next_by_subj: subject }
    const found = seq > until ? null : await manager.streams.getMessage(name, query)
    return { subject, found, seq: Math.min(found?.seq ?? until + 1, until + 1) }
  }
  const subjects = [formatSubject(prefix, tenant), ...channels.map((each) => formatSubject(prefix, tenant, each))]
  const heads = await Promise.all(subjects.map((subject) => findNext(subject, start)))

  const messages: JetStreamMessage[] = []
  const endMs = performance.now() + pageLimits.maxLookupMs
  let end = until
  let bytes = 0
  for (;;) {
    heads.sort((a, b) => b.seq - a.seq)
    const earliest = heads.pop()
    if (!earliest?.found || earliest.seq > until) break
    const { subject, seq } = earliest
    const { data, time } = earliest.found
    const message = { seq, storedMs: time.getTime(), batch: decodeBatch(data, tenant) }
    messages.push(message)
    bytes += data.length

    const isScanCheaper = seq - start < pageLimits.probes * pageLimits.lookupCost
    if (messages.length === pageLimits.probes && isScanCheaper) return undefined
    // Stop fetching at a message that could be a duplicate, because its idempotency key may have been used earlier on
    // another channel. To find out, the core must fetch the preceding messages of all channels, so further lookups by
    // channel would be wasted.
    const needsScan =
      unseenFrom(message) < seq && message.batch?.messages.some(({ dedupKey }) => dedupKey?.digest !== undefined)
    if (needsScan || bytes >= options.maxBytes || performance.now() > endMs) {
      end = seq
      break
    }
    heads.push(await findNext(subject, seq + 1))
  }

  const after = await manager.streams.info(name)
  const stream = toDescription(after)
  if (after.cluster?.leader !== before.cluster?.leader) return undefined
  // Report the fetched range as starting no earlier than the JetStream stream's current first message. NATS may have
  // discarded old messages while this node was looking up messages one by one.
  return {
    start: Math.max(start, stream.first),
    end,
    messages: messages.filter(({ seq }) => seq >= stream.first),
    stream,
  }
}

/**
 * Reads a page of consecutive messages from the JetStream stream, whatever their channels, through a temporary
 * consumer. The page ends before the first missing sequence number that no purge explains.
 *
 * A page that starts later than `from` means that the earlier messages were deleted. But NATS places the consumer on
 * any replica, so this rejects if the stream's leader still has the last message that was skipped.
 */
const scan = async (options: PageOptions): Promise<JetStreamPage> => {
  const { manager, prefix, tenant, from, until, maxBytes } = options
  const name = formatStreamName(prefix, tenant)
  const fromSeq = typeof from === 'number' ? from : 0
  const sinceMs = typeof from === 'number' ? 0 : from.sinceMs
  const batch = Math.max(1, Math.min(pageLimits.maxScanned, until + 1 - fromSeq))

  const { page, serverMs } = await scanRaw(options, name, from, { batch, max_bytes: maxBytes })
  const info = await manager.streams.info(name)
  const stream = toDescription(info)
  const start = page[0]?.seq ?? stream.last + 1

  // If the page starts later than requested, ask the leader whether it still has the message just before the page.
  const skippedMessage =
    start > Math.max(fromSeq, stream.first) && (await manager.streams.getMessage(name, { seq: start - 1 }))
  // A page may skip messages that are about to expire, because a replica can expire them before the leader does.
  // An empty page may not, because the skipped message could have been published after the scan.
  const maxAgeMs = info.config.max_age / nanosPerMs
  const expiredMs = maxAgeMs > 0 && page.length > 0 ? serverMs + requestMs - maxAgeMs : 0
  const isReplicaBehind = skippedMessage && skippedMessage.time.getTime() >= Math.max(sinceMs, expiredMs)

  // An empty page for a sequence number is wrong if the leader's log ends before that number: the leader is lagging.
  const isLeaderBehind = typeof from === 'number' && from > stream.last
  // An empty page for a start time is wrong if the leader has a message that was stored at or after that time.
  const hasMessageSinceStart = typeof from !== 'number' && stream.lastMs >= sinceMs
  const isWronglyEmpty = page.length === 0 && stream.messages > 0 && (isLeaderBehind || hasMessageSinceStart)
  if (isReplicaBehind || isWronglyEmpty) throw new Error(replicaLagReason)

  // If a purge may explain why the page starts late, the page begins where it was requested, with a hole.
  const mayStartWithHole = fromSeq > 0 && start <= (options.purgedBefore ?? 0)
  const expectedSeq = mayStartWithHole ? Math.max(fromSeq, stream.first) : start
  const first = Math.min(expectedSeq, start)
  const completeCount = await countComplete(options, page, first)
  const messages = page
    .slice(0, completeCount)
    .map(({ data, ...delivered }) => ({ ...delivered, batch: decodeBatch(data, tenant) }))
  if (page.length > 0 && messages.length === 0) throw new Error(replicaLagReason)
  return { start: first, end: messages.at(-1)?.seq ?? start - 1, messages, stream }
}

/**
 * Returns how many messages at the start of a page can be trusted: between the sequence number `from` and the last of
 * them, only purged messages are missing. A hole could also mean that the replica lags, so the JetStream stream's
 * leader must confirm each one.
 */
const countComplete = async (options: PageOptions, page: readonly RawMessage[], from: number): Promise<number> => {
  const { manager, prefix, tenant, purgedBefore = 0 } = options
  const holes = page
    .map(({ seq }, index) => ({ index, start: (page[index - 1]?.seq ?? from - 1) + 1, next: seq }))
    .filter(({ start, next }) => start < next)
  const isPurged = async ({ start, next }: (typeof holes)[number]): Promise<boolean> => {
    if (next > purgedBefore) return false
    const query = { seq: start, next_by_subj: formatSubjectFilter(prefix, tenant) }
    const nextAtLeader = await manager.streams.getMessage(formatStreamName(prefix, tenant), query)
    return nextAtLeader?.seq === next
  }

  const purged = await Promise.all(holes.slice(0, pageLimits.maxHoles).map(isPurged))
  const unexplained = holes.find((_, i) => !purged[i])
  return unexplained?.index ?? page.length
}

/** Returns the next page of the backlog of a tenant that is being loaded. */
export const loadPage = (
  access: NatsAccess,
  { jetstreamPrefix, maxPageBytes }: JetStreamOptions,
  { tenant, epoch, from }: Extract<LogRequest, { type: 'load' }>,
): Promise<TenantResult> => {
  const name = formatStreamName(jetstreamPrefix, tenant)
  return withConsumer(access, name, from, async (consumer) => {
    // The JetStream stream may have been deleted and recreated since it was opened.
    const info = await fetchInfoFromLeader(access, name)
    if (!info) throw new Error('stream not found')
    const page = await pullPage(access, consumer, { batch: pageLimits.maxLoaded, max_bytes: maxPageBytes })
    const messages = page.map(({ data, ...delivered }) => ({ ...delivered, batch: decodeBatch(data, tenant) }))
    return { type: 'loaded', epoch, ...describeStart(consumer, info), messages }
  })
}

type RawMessage = Delivered & { readonly data: Uint8Array }

interface PullLimits {
  readonly batch: number
  readonly max_bytes?: number
}

/**
 * Returns a `page` of the next messages of a JetStream stream, within `limits`. `serverMs` is when the read began, by
 * the clock of the NATS servers.
 */
export const scanRaw = (access: NatsAccess, stream: string, from: JetStreamStart, limits: PullLimits) =>
  withConsumer(access, stream, from, async (consumer) => {
    const page = await pullPage(access, consumer, limits)
    return { page, serverMs: Date.parse(consumer.created) }
  })

/** Calls `use` with a temporary pull consumer that starts at `from`, and deletes the consumer afterwards. */
const withConsumer = async <Result>(
  { manager }: NatsAccess,
  stream: string,
  from: JetStreamStart,
  use: (consumer: ConsumerInfo) => Promise<Result>,
): Promise<Result> => {
  const consumer = await manager.consumers.add(stream, createConsumerConfig(from, 2 * requestMs))
  try {
    return await use(consumer)
  } finally {
    manager.consumers.delete(stream, consumer.name).catch(() => {})
  }
}

/** Returns the first messages of a pull consumer, within `limits`. One message is returned even if it exceeds them. */
const pullPage = async (access: NatsAccess, { stream_name, name, config }: ConsumerInfo, limits: PullLimits) => {
  const consumer = `${stream_name}.${name}`
  // NATS gives each consumer its `max_request_batch`, and refuses a larger pull with the same status as ends a full one.
  const batch = Math.min(limits.batch, config.max_batch || limits.batch)
  let page = await pull(access, consumer, { ...limits, batch })
  if (!page) await sleep(pageLimits.retryMs)
  if (!page || page.length === 0) page = await pull(access, consumer, { batch: 1 })
  if (!page) throw new Error('the consumer is unavailable')
  return page
}

/**
 * Fetches the messages that a NATS pull consumer has ready. `consumer` has the form `<stream name>.<consumer name>`.
 * Resolves with undefined if the consumer is unavailable, which must not be mistaken for the end of the JetStream
 * stream.
 */
const pull = ({ nats, connection }: NatsAccess, consumer: string, limits: PullLimits) =>
  new Promise<readonly RawMessage[] | undefined>((resolve, reject) => {
    const inbox = nats.transport.createInbox()
    const messages: RawMessage[] = []
    let bytesLeft = limits.max_bytes ?? Number.POSITIVE_INFINITY
    // NATS sends 404 or 408 when it has no more messages, and 409 when `max_bytes` is reached or the consumer is gone.
    const endStatuses = limits.max_bytes ? [404, 408, 409] : [404, 408]

    // On a slow link, a page ends with the messages that have arrived in time.
    const timer = setTimeout(() => end(messages.length > 0 ? null : new Error('the page took too long')), requestMs)
    const end = (error?: Error | null, status?: number): void => {
      clearTimeout(timer)
      subscription.unsubscribe()
      const isAvailable = !status || endStatuses.includes(status)
      if (error) reject(error)
      else resolve(isAvailable ? messages : undefined)
    }

    const subscription = connection.subscribe(inbox, {
      callback: (error, message) => {
        if (error || message.headers?.code) return end(error, message?.headers?.code)
        const delivered = parseReplySubject(message.reply)
        if (delivered) messages.push({ ...delivered, data: message.data })
        // Count the received bytes as NATS does, including subjects and headers, to detect the end of the pull request.
        // NATS 2.9 sends no final status if the messages add up to exactly `max_bytes`.
        const { subject, reply = '', headers, data } = message
        bytesLeft -= Buffer.byteLength(`${subject}${reply}${headers ?? ''}`) + data.length
        const isFull = messages.length === limits.batch || bytesLeft <= 0
        if (isFull || delivered?.pending === 0) end()
      },
    })

    const request = JSON.stringify({ no_wait: true, ...limits })
    connection.publish(`$JS.API.CONSUMER.MSG.NEXT.${consumer}`, request, { reply: inbox })
  })
