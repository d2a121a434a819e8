import type { Test } from 'tap'
import type { TransportName } from '../../src/sdk/client/core/options.js'
import {
  type BusEvent,
  type Client,
  type ConnectOptions,
  connect,
  type SubscriptionStatus,
} from '../../src/sdk/client/index.js'
import { compare } from './compare.js'
import type { ProcessCluster } from './node-processes.js'
import { until } from './until.js'

export interface Plan {
  readonly cluster: ProcessCluster
  /** The addresses for clients: nodes, or proxies before them. */
  readonly servers: readonly string[]
  readonly transports: readonly TransportName[]
  /** Subscribers of each transport. */
  readonly subscribers: number
  readonly options?: Partial<ConnectOptions>
  /** The build that nodes run after their restart, if not the same. */
  readonly program?: string
}

export interface Subscriber {
  readonly transport: TransportName
  readonly seen: string[]
  readonly statuses: SubscriptionStatus[]
  gaps: number
  /** The error that ended it, if any. */
  error: unknown
}

export interface Course {
  readonly published: readonly string[]
  readonly subscribers: readonly Subscriber[]
  /** The number of publishers. */
  readonly errors: readonly unknown[]
}

const channels = ['a', 'b', 'c']
const publishers = 2
/** The size of a batch. */
const handful = 10

/** Publishes batch after batch until it is stopped. */
class Source {
  readonly published: string[] = []
  readonly errors: unknown[] = []
  #isOver = false
  readonly #running: Promise<void>

  constructor(
    readonly client: Client,
    readonly name: string,
  ) {
    this.#running = this.#run()
  }

  async end(): Promise<void> {
    this.#isOver = true
    await this.#running
    await this.#publish(`${this.name}-last`)
  }

  async #run(): Promise<void> {
    for (let i = 0; !this.#isOver; i += handful) {
      await Promise.all(Array.from({ length: handful }, (_, j) => this.#publish(`${this.name}-${i + j}`)))
    }
  }

  async #publish(n: string): Promise<void> {
    try {
      await this.client.publish(channels[this.published.length % channels.length] ?? 'a', { n })
      this.published.push(n)
    } catch (error) {
      this.errors.push(error)
    }
  }
}

const take = (subscriber: Subscriber, event: BusEvent): void => {
  if (event.type === 'gap') subscriber.gaps++
  else subscriber.seen.push(String(event.message['n']))
}

const start = async (client: Client, transport: TransportName): Promise<Subscriber> => {
  const subscriber: Subscriber = { transport, seen: [], statuses: [], gaps: 0, error: undefined }
  const onStatus = (status: SubscriptionStatus): void => void subscriber.statuses.push(status)
  const subscription = client.subscribe(channels, (event) => take(subscriber, event), { onStatus })
  subscription.done.catch((error) => {
    subscriber.error = error
  })
  await subscription.ready
  return subscriber
}

/** Restarts every node in turn while clients publish and read. Ends when all clients have read everything. */
export const roll = async (plan: Plan): Promise<Course> => {
  const { cluster, servers, transports, subscribers: count, options = {} } = plan
  const clients: Client[] = []
  const client = (transport: TransportName): Client => {
    const made = connect({ servers, transport, ...options })
    clients.push(made)
    return made
  }
  try {
    const kinds = transports.flatMap((transport) => Array.from({ length: count }, () => transport))
    const subscribers = await Promise.all(kinds.map((transport) => start(client(transport), transport)))
    const sources = Array.from({ length: publishers }, (_, i) => new Source(client('poll'), `p${i}`))
    for (const node of cluster.nodes) {
      await node.stop()
      node.program = plan.program ?? node.program
      node.start()
      await cluster.joined()
      const before = sources.map(({ published }) => published.length)
      const isFlowing = (source: Source, i: number): boolean =>
        source.errors.length > 0 || source.published.length >= (before[i] ?? 0) + 2 * handful
      await until('all publish through it', () => sources.every(isFlowing))
    }
    await Promise.all(sources.map((source) => source.end()))
    const last = sources.map(({ name }) => `${name}-last`)
    const isDone = ({ seen, error }: Subscriber): boolean => error !== undefined || last.every((n) => seen.includes(n))
    await until('all have all', () => subscribers.every(isDone))
    return {
      published: sources.flatMap(({ published }) => published),
      subscribers,
      errors: sources.flatMap(({ errors }) => errors),
    }
  } finally {
    await Promise.all(clients.map((each) => each.close()))
  }
}

/** Checks that nothing is lost or doubled, that all subscribers saw one order, and that no error occurred. */
export const check = (t: Test, { published, subscribers, errors }: Course): void => {
  t.strictSame(errors, [], 'no error reaches a publisher')
  const [first] = subscribers
  for (const { transport, seen, gaps, error } of subscribers) {
    t.strictSame({ gaps, error }, { gaps: 0, error: undefined }, `${transport}: no error, no gap`)
    t.equal(new Set(seen).size, seen.length, `${transport}: nothing twice`)
    t.strictSame(seen, first?.seen, `${transport}: the one order`)
  }
  t.strictSame([...(first?.seen ?? [])].sort(), [...published].sort(), 'nothing lost')
  const waits = subscribers.flatMap(({ statuses }) => statuses.filter((status) => status.type === 'waiting'))
  compare(t, waits.length, '>', 0, 'they had to go elsewhere')
  const ms = waits.map((status) => status.ms).sort((a, b) => a - b)
  const at = (share: number): string => `${Math.round(ms[Math.floor((ms.length - 1) * share)] ?? 0)}`
  t.comment(
    `${published.length} published, ${subscribers.length} readers, ${waits.length} hops after ${at(0)}, ${at(0.5)}, ${at(1)} ms (least, median, most)`,
  )
}
