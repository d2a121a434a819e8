// The workloads of `carillon bench`, and the settings that describe one measurement completely.

/**
 * The default size of each workload. `operation` is what `--rate` counts: a published message, or a subscriber that
 * connects, reads up to the present and leaves again. For the latter, `subscribers` limits how many do so concurrently.
 */
export const workloads = {
  app: { operation: 'message', subscribers: 1000, channels: undefined, publishers: 3 },
  'fan-out': { operation: 'message', subscribers: 1000, channels: 1, publishers: 1 },
  channels: { operation: 'message', subscribers: 1000, channels: undefined, publishers: 32 },
  publish: { operation: 'message', subscribers: 0, channels: 100, publishers: 32 },
  mixed: { operation: 'message', subscribers: 500, channels: 100, publishers: 16 },
  'catch-up': { operation: 'visit', subscribers: 8, channels: 10, publishers: 1 },
  connect: { operation: 'visit', subscribers: 100, channels: 100, publishers: 0 },
} as const

export type Workload = keyof typeof workloads

/** `poll` is long polling with many messages per response. `bus` is the long poll of Tryton's clients, with one. */
export const transports = ['ws', 'sse', 'poll', 'bus'] as const
export type BenchTransport = (typeof transports)[number]

/** Everything that a user can choose about a measurement. Two results are comparable only if all of it is equal. */
export interface Settings {
  readonly workload: Workload
  /** URLs of running nodes. Empty if the command starts its own. */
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
  readonly subscribers: number
  readonly channels: number
  readonly publishers: number
  /** The number of nodes over which the publishers are spread at the start. */
  readonly through: number
  /** Bytes per message. */
  readonly size: number
  /** Operations per second of each step, or a search for the highest rate. */
  readonly rate: readonly number[] | 'search'
  /** The highest acceptable 99th percentile of the latency, in milliseconds. */
  readonly maxP99: number
  /** Seconds of each step, and of the unmeasured load before the first. */
  readonly duration: number
  readonly warmup: number
  readonly generators: number
  /** True if a node is killed halfway through the last step. */
  readonly kill: boolean
  /** The multiple of the capacity that is offered after the last step, and for how many seconds. Both may be absent. */
  readonly overload?: number
  readonly overloadDuration?: number
}

/** The task of one generator process. */
export interface Job extends Settings {
  /** The index of this generator process, counted from 0. */
  readonly index: number
  /** The members, followed by the observers. */
  readonly urls: readonly string[]
  /** Prefix of all channel names, which separates this run from other runs and from real users. */
  readonly prefix: string
}

/** Messages in each channel of `catch-up`. A node keeps this many by default. */
export const historyLength = 1000

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

export const sum = (values: readonly number[]): number => values.reduce((all, each) => all + each, 0)

/** Returns the channels of the subscriber with this number. In `mixed`, all subscribers also share channel 0. */
export const listChannels = ({ workload, channels }: Settings, subscriber: number): readonly number[] => {
  const own = subscriber % channels
  return workload === 'mixed' && own !== 0 ? [0, own] : [own]
}

/**
 * A lane is one publisher's sequence of messages on one channel, whose order the cluster must preserve. Lane `n` belongs
 * to publisher `n % publishers` and channel `n % channels`, so every publisher and every channel has at least one.
 */
export const countLanes = ({ publishers, channels }: Settings): number =>
  publishers === 0 ? 0 : Math.max(publishers, channels)

export const listLanes = (settings: Settings, channel: number): readonly number[] =>
  upTo(Math.ceil((countLanes(settings) - channel) / settings.channels)).map((i) => channel + i * settings.channels)

/** Deliveries per second with which a search begins. Even new nodes on a small machine keep up with that. */
const firstDeliveries = 2000
const firstVisits = 50

/** Returns the rate at which a search begins. */
export const chooseFirstRate = ({ workload, subscribers, channels }: Settings): number => {
  if (workloads[workload].operation === 'visit') return firstVisits
  const fanOut = (subscribers * (workload === 'mixed' ? 2 : 1)) / channels
  return Math.ceil(firstDeliveries / Math.max(1, fanOut))
}
