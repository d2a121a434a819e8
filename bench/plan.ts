/** The available workloads. */
export const workloads = ['fan-out', 'channels', 'publish', 'catch-up', 'mixed', 'connect'] as const
export type Workload = (typeof workloads)[number]

export const transports = ['poll', 'bus', 'sse', 'ws'] as const
/**
 * `poll` is long polling with many messages per response, `bus` that of Tryton clients with one. `sse` and `ws` are
 * streams.
 */
type Transport = (typeof transports)[number]

export interface BenchOptions {
  readonly workload: Workload
  readonly subscribers?: number | undefined
  readonly channels?: number | undefined
  readonly publishers?: number | undefined
  /** Messages per second of all publishers. 0 publishes the next message when the last one has arrived. */
  readonly rate: number
  /** Bytes per message. */
  readonly size: number
  /** Measured seconds, after the warm-up. */
  readonly duration: number
  readonly warmup: number
  readonly transport: Transport
  /** Number of nodes to publish through. Default: all. */
  readonly through?: number | undefined
  /** True if each message has an idempotency key. */
  readonly keys?: boolean | undefined
  /** Signs a token for each subscriber. */
  readonly secret?: string | undefined
}

export interface Subscription {
  readonly url: string
  readonly channels: readonly number[]
}

/** A publisher, which uses its channels in turn. */
export interface Publication {
  readonly id: number
  readonly url: string
  /** Address from which the publisher connects. */
  readonly localAddress?: string
  readonly channels: readonly number[]
  readonly rate: number
}

/** The task of one generator process. */
export interface Job extends Pick<BenchOptions, 'keys' | 'secret'> {
  readonly database: string
  /** Prefix of channel names, which separates runs. */
  readonly prefix: string
  readonly size: number
  readonly transport: Transport
  readonly subscriptions: readonly Subscription[]
  readonly publications: readonly Publication[]
  /** Messages to publish in each channel before the start. They are read repeatedly. */
  readonly retained: number
  /** True if each subscriber leaves once it has subscribed, and a new one takes its place. */
  readonly reconnects?: boolean
}

/** How much a run does. */
export interface Amounts {
  readonly workload: Workload
  readonly subscribers: number
  readonly channels: number
  readonly publishers: number
  readonly size: number
  readonly rate: number
}

export interface Plan {
  readonly amounts: Amounts
  readonly duration: number
  readonly warmup: number
  readonly jobs: readonly Job[]
}

/** Default numbers for each workload. */
const usual: { readonly [name in Workload]: { subscribers: number; channels: number; publishers: number } } = {
  'fan-out': { subscribers: 1000, channels: 1, publishers: 1 },
  channels: { subscribers: 1000, channels: 1000, publishers: 32 },
  publish: { subscribers: 0, channels: 100, publishers: 32 },
  'catch-up': { subscribers: 8, channels: 10, publishers: 0 },
  mixed: { subscribers: 500, channels: 100, publishers: 16 },
  connect: { subscribers: 100, channels: 100, publishers: 0 },
}

/** Messages per second of one publisher. At this rate, a latency of 50 ms does not delay the next message. */
const perPublisher = 20
const publishersMax = 1000

/** Messages that a node keeps per channel by default. */
const retainedPerChannel = 1000

interface Places {
  readonly urls: readonly string[]
  /** The last URLs belong to this many observers. Subscribers then use them, and publishers use the members. */
  readonly observers?: number
  readonly generators: number
  readonly database: string
  readonly prefix: string
}

const at = (urls: readonly string[], i: number): string => urls[i % urls.length] ?? ''

const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

/** Returns the channels of a subscriber: all for `catch-up`, else one. The workload `mixed` adds a shared channel. */
const channelsOf = (workload: Workload, i: number, channels: number): readonly number[] => {
  if (workload === 'catch-up') return upTo(channels)
  const own = i % channels
  return workload === 'mixed' && own !== 0 ? [0, own] : [own]
}

/** Returns the channels of a publisher. If there are fewer channels than publishers, some share one. */
const publishedBy = (i: number, publishers: number, channels: number): readonly number[] =>
  channels <= publishers ? [i % channels] : upTo(channels).filter((channel) => channel % publishers === i)

/** Returns enough publishers for the rate, because each sends one message at a time. */
const publishersFor = (workload: Workload, rate: number): number =>
  Math.max(usual[workload].publishers, Math.min(publishersMax, Math.ceil(rate / perPublisher)))

const amountsOf = (options: BenchOptions): Amounts => {
  const { workload, size, rate } = options
  const subscribers = options.subscribers ?? usual[workload].subscribers
  // One channel for each subscriber.
  const channels = workload === 'channels' ? Math.max(1, subscribers) : usual[workload].channels
  return {
    workload,
    size,
    rate,
    subscribers,
    channels: options.channels ?? channels,
    // New messages would evict those that `catch-up` reads, and `connect` waits for none.
    publishers: usual[workload].publishers === 0 ? 0 : (options.publishers ?? publishersFor(workload, rate)),
  }
}

/** Distributes the work over nodes and generators. If possible, a channel's subscribers and publisher share a generator. */
export const planFor = (options: BenchOptions, { urls, observers = 0, generators, database, prefix }: Places): Plan => {
  const { transport, through, duration, warmup, keys, secret } = options
  const amounts = amountsOf(options)
  const { workload, subscribers, channels, publishers, size, rate } = amounts
  const members = urls.slice(0, urls.length - observers)
  const readFrom = observers > 0 ? urls.slice(-observers) : urls
  const subscriptions = upTo(subscribers).map((i) => ({
    url: at(readFrom, i),
    channels: channelsOf(workload, i, channels),
  }))
  const publications = upTo(publishers).map((id) => ({
    id,
    url: through === undefined ? at(members, id + 1) : at(members.slice(0, through), id),
    channels: publishedBy(id, publishers, channels),
    rate: rate / publishers,
  }))
  const isHere = (channel: number, i: number, generator: number): boolean =>
    (channels === 1 ? i : channel) % generators === generator
  const jobs = upTo(generators).map((generator) => ({
    database,
    // Each generator publishes its own messages for `catch-up`.
    prefix: workload === 'catch-up' ? `${prefix}${generator}-` : prefix,
    size,
    transport: workload === 'catch-up' ? ('poll' as const) : transport,
    subscriptions: subscriptions.filter((each, i) => isHere(each.channels.at(-1) ?? 0, i, generator)),
    publications: publications.filter(({ id, channels: own }) => isHere(own[0] ?? 0, id, generator)),
    retained: workload === 'catch-up' ? retainedPerChannel : 0,
    reconnects: workload === 'connect',
    keys,
    secret,
  }))
  return { amounts, duration, warmup, jobs }
}
