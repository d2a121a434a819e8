// The workloads of `carillon bench`, and the settings that describe one measurement completely.

/**
 * The default size of each benchmark workload. `operation` says what `--rate` counts: either publishes, or short-lived
 * subscribers that connect, catch up and disconnect. For the latter, `subscribers` limits how many are connected at
 * once.
 */
export const workloads = {
  app: { operation: 'message', subscribers: 1000, channels: undefined, publishers: 3 },
  'fan-out': { operation: 'message', subscribers: 1000, channels: 1, publishers: 1 },
  channels: { operation: 'message', subscribers: 1000, channels: undefined, publishers: 32 },
  publish: { operation: 'message', subscribers: 0, channels: 100, publishers: 32 },
  mixed: { operation: 'message', subscribers: 500, channels: 100, publishers: 16 },
  rooms: { operation: 'message', subscribers: 300, channels: undefined, publishers: 0 },
  fleet: { operation: 'message', subscribers: 4, channels: undefined, publishers: 2000 },
  'catch-up': { operation: 'visit', subscribers: 8, channels: 10, publishers: 1 },
  connect: { operation: 'visit', subscribers: 100, channels: 100, publishers: 0 },
} as const

/** The default number of users in a room of the `rooms` workload, in which every subscriber is also a publisher. */
export const roomSize = 10

/** How often a device reports its position: in the comparison, and in the `fleet` workload at a fixed rate. */
export const positionsPerDevice = 2

export type Workload = keyof typeof workloads

/** True if users publish ephemeral messages, each over the WebSocket of its subscription. */
export const isEphemeral = (workload: Workload): boolean => workload === 'rooms' || workload === 'fleet'

/**
 * `poll` is long polling with many messages per response. `bus` is the long polling of Tryton's clients, with one
 * message per response.
 */
export const transports = ['ws', 'sse', 'poll', 'bus'] as const
export type BenchTransport = (typeof transports)[number]

/**
 * All settings that a user can choose for a measurement. Two results are comparable only if all their settings are
 * equal.
 */
export interface Settings {
  readonly workload: Workload
  /** The URLs of the external nodes to measure. Empty if the command starts its own nodes. */
  readonly server: readonly string[]
  readonly nodes: number
  readonly observers: number
  readonly workers: number
  readonly tenant: string
  readonly transport: BenchTransport
  /** True if each subscriber has a token of its own. */
  readonly tokens: boolean
  /** True if each message has an idempotency key. */
  readonly keys: boolean
  /** The publishers' `lingerMs`. Absent if they do not linger. */
  readonly linger?: number
  readonly subscribers: number
  readonly channels: number
  readonly publishers: number
  /** The number of nodes over which the publishers are spread at the start. */
  readonly through: number
  /** Bytes per message. */
  readonly size: number
  /** The operations per second for each load step, or 'search' to find the highest sustainable rate. */
  readonly rate: readonly number[] | 'search'
  /** The highest acceptable 99th percentile of the latency, in milliseconds. */
  readonly maxP99: number
  /** The duration in seconds of each load step, and of the unmeasured warm-up before the first step. */
  readonly duration: number
  readonly warmup: number
  readonly generators: number
  /** True if a node is killed halfway through the last step. */
  readonly kill: boolean
  /**
   * Settings of the overload test that follows the last regular load step: the request rate, as a multiple of the
   * cluster's measured capacity, and the duration in seconds. Both are optional.
   */
  readonly overload?: number
  readonly overloadDuration?: number
}

/** The settings that tell one load generator process which load to produce. */
export interface Job extends Settings {
  /** The index of this generator process, counted from 0. */
  readonly index: number
  /** The URLs of the cluster members, followed by the URLs of the observers. */
  readonly urls: readonly string[]
  /** Prefix of all channel names, which separates this run from other runs and from real users. */
  readonly prefix: string
}

/**
 * The number of messages in each channel of the `catch-up` workload. A node retains this many per channel by default.
 */
export const historyLength = 1000

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

export const sum = (values: readonly number[]): number => values.reduce((all, each) => all + each, 0)

/**
 * Returns the channels of the subscriber with the given index. In the `mixed` workload, all subscribers also share
 * channel 0. In `fleet`, the subscribers divide all channels among themselves.
 */
export const listChannels = ({ workload, channels, subscribers }: Settings, subscriber: number): readonly number[] => {
  if (workload === 'fleet') return upTo(channels).filter((channel) => channel % subscribers === subscriber)
  const own = subscriber % channels
  return workload === 'mixed' && own !== 0 ? [0, own] : [own]
}

/** Returns the name of a channel. In `fleet`, it contains the number of the subscriber that follows it, as a region. */
export const nameChannel = ({ workload, prefix, subscribers }: Job, channel: number): string =>
  workload === 'fleet' ? `${prefix}${channel % subscribers}:${channel}` : prefix + channel

/**
 * Returns the number of lanes. A lane is one publisher's sequence of messages on one channel, whose order the cluster
 * must preserve. Lane `n` belongs to publisher `n % publishers` and channel `n % channels`, so every publisher and
 * every channel has at least one lane.
 */
export const countLanes = ({ publishers, channels }: Settings): number =>
  publishers === 0 ? 0 : Math.max(publishers, channels)

/** Returns the numbers of the lanes (see `countLanes`) that publish to this channel. */
export const listLanes = (settings: Settings, channel: number): readonly number[] =>
  upTo(Math.ceil((countLanes(settings) - channel) / settings.channels)).map((i) => channel + i * settings.channels)

/**
 * The deliveries per second at which a rate search begins. Even freshly started nodes on a small machine sustain this
 * rate.
 */
const firstDeliveries = 2000
const firstVisits = 50

/** Returns the first request rate to try when searching for the highest rate that the cluster sustains. */
export const chooseFirstRate = ({ workload, subscribers, channels }: Settings): number => {
  if (workloads[workload].operation === 'visit') return firstVisits
  const fanOut = (subscribers * (workload === 'mixed' ? 2 : 1)) / channels
  return Math.ceil(firstDeliveries / Math.max(1, fanOut))
}
