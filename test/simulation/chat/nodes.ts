// The nodes of the chat's simulation: the real engine, which decides on retention, TTLs, purges and gaps, behind a
// client that has only what streams and chats use. Like the real client, it keeps publishes in order, and retries them.

import { patternName } from '../../../src/core/channels/names.js'
import { toMarkers } from '../../../src/core/channels/purges.js'
import type { CoreOptions } from '../../../src/core/options.js'
import type { From } from '../../../src/core/step.js'
import type { CarillonError } from '../../../src/sdk/client/core/errors.js'
import type {
  Bus,
  BusEvent,
  HistoryOptions,
  PublishOptions,
  SubscribeOptions,
  SubscriptionStatus,
} from '../../../src/sdk/client/public.js'
import { parseFrom } from '../../../src/server/http/start-position.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { messageText, SingleNode } from '../../support/single-node.js'
import type { Clock, Process } from '../clock.js'

/** The client's defaults for the deadline of a publish, and for its longest delay between two attempts. */
const publishTimeoutMs = 30_000
const maxBackoffMs = 10_000

type Selection = string | { readonly patterns: string }

export class Nodes {
  #node: SingleNode
  /** When the nodes are back after their latest stop, and how long that stop has lasted. */
  upMs = 0
  #outageMs = 0
  /** A process whose subscriptions receive nothing. */
  unreachableFrom: Process | undefined
  readonly subscriptions = new Set<Subscription>()

  constructor(
    readonly clock: Clock,
    readonly prng: Prng,
    private readonly options: Partial<CoreOptions>,
  ) {
    this.#node = new SingleNode(options, clock.ms)
  }

  get #current(): SingleNode {
    this.#node.pass(Math.floor(this.clock.ms) - this.#node.ms)
    this.#node.effects = []
    return this.#node
  }

  /** Stops all nodes, which forget everything, and starts them again after this time. */
  restart(downMs: number): void {
    this.upMs = Math.max(this.upMs, this.clock.ms + downMs)
    this.#outageMs = downMs
    this.#node = new SingleNode(this.options, Math.floor(this.clock.ms))
    for (const subscription of this.subscriptions) subscription.reconnect()
  }

  /** Returns when a client's next request will reach a node. */
  nextArrivalMs(): number {
    const latencyMs = this.prng.chance(0.03) ? logUniform(this.prng, 100, 1500) : logUniform(this.prng, 1, 40)
    if (this.clock.ms >= this.upMs) return this.clock.ms + latencyMs
    return this.upMs + latencyMs + this.prng.between(0, Math.min(this.#outageMs, maxBackoffMs))
  }

  purge(pattern: string): void {
    this.#current.publish(toMarkers({ tenant: 'main', channels: [patternName(pattern)] }))
    for (const subscription of this.subscriptions) subscription.read()
  }

  publish(channel: string, json: string, ttlMs: number | undefined): void {
    const message = {
      tenant: 'main',
      channel,
      head: '',
      tail: Buffer.from(json.slice(1)).toString('latin1'),
      ...(ttlMs !== undefined && { ttlMs }),
    }
    const outcome = this.#current.publish(message)
    if (!outcome?.ok) throw new Error(`the engine has refused a message: ${JSON.stringify(outcome)}`)
    for (const subscription of this.subscriptions) if (subscription.follows(channel)) subscription.read()
  }

  /** Returns all events after `from`, and the cursor after them. */
  read(selection: Selection, from: From): { events: BusEvent[]; cursor: string } {
    const name = typeof selection === 'string' ? selection : patternName(selection.patterns)
    const { delivery, refusal } = this.#current.poll(from, [name], { waitMs: 0, limit: 1000 })
    if (!delivery) throw new Error(`the engine has refused a read: ${refusal}`)

    const events: unknown[] = delivery.gap ? [{ type: 'gap', reason: delivery.gap.reason }] : []
    for (const each of delivery.messages) {
      const { message_id: _, ...message } = JSON.parse(Buffer.from(messageText(each), 'latin1').toString())
      events.push({ type: 'message', id: each.id, channel: each.channel, message })
    }
    const rest = delivery.more
      ? this.read(selection, { cursor: delivery.cursor })
      : { events: [], cursor: delivery.cursor }
    return { events: [...(events as BusEvent[]), ...rest.events], cursor: rest.cursor }
  }

  connect(process: Process): Bus {
    return new Client(this, process) as unknown as Bus
  }
}

class Client {
  readonly status = { type: 'idle' }

  /** When the latest publish reaches a node. No later one overtakes it. */
  #arrivalMs = 0

  constructor(
    private readonly nodes: Nodes,
    private readonly process: Process,
  ) {}

  publish(channel: string, message: object, options?: PublishOptions): Promise<void> {
    return this.publishText(channel, JSON.stringify(message), options)
  }

  publishText(channel: string, json: string, { ttlMs }: PublishOptions = {}): Promise<void> {
    const { clock } = this.nodes
    const deadlineMs = clock.ms + publishTimeoutMs
    return new Promise((resolve, reject) => {
      const attempt = (): void => {
        this.#arrivalMs = Math.max(this.#arrivalMs, this.nodes.nextArrivalMs())
        if (this.#arrivalMs > deadlineMs) {
          clock.after(Math.max(0, deadlineMs - clock.ms), this.process, () => reject(new Error('no node is reachable')))
          return
        }
        // A message leaves its process only when it arrives, so that a kill or a pause can still hold it back.
        clock.after(this.#arrivalMs - clock.ms, this.process, () => {
          if (clock.ms < this.nodes.upMs) return attempt()
          this.nodes.publish(channel, json, ttlMs)
          clock.after(1, this.process, resolve)
        })
      }
      attempt()
    })
  }

  history(selection: Selection, { from = 'earliest', signal }: HistoryOptions = {}): Promise<object> {
    const { clock } = this.nodes
    return new Promise((resolve, reject) => {
      signal?.addEventListener('abort', () => reject(signal.reason))
      const attempt = (): void => {
        clock.after(this.nodes.nextArrivalMs() - clock.ms, clock.world, () => {
          if (clock.ms < this.nodes.upMs) return attempt()
          const { events, cursor } = this.nodes.read(selection, parseFrom(from))
          const messages = events.filter(({ type }) => type === 'message')
          const gap = events.find(({ type }) => type === 'gap')
          clock.after(1, this.process, () => resolve({ messages, cursor, gap }))
        })
      }
      attempt()
    })
  }

  subscribe(selection: Selection, first: Handler | SubscribeOptions, second: SubscribeOptions = {}): Subscription {
    if (typeof first === 'function') return new Subscription(this.nodes, this.process, selection, first, second)
    return new Subscription(this.nodes, this.process, selection, undefined, first)
  }
}

type Handler = (event: BusEvent) => void

class Subscription {
  /** The position after the last event that the application has been given. */
  cursor: string | undefined
  #from: From
  #isConnected = false
  #isClosed = false
  #hasCaughtUp = false
  /** When the latest delivery reaches the process. No later one overtakes it. */
  #deliveryMs = 0
  readonly #queue: BusEvent[] = []
  #wake = (): void => {}

  constructor(
    private readonly nodes: Nodes,
    private readonly process: Process,
    private readonly selection: Selection,
    private readonly handler: Handler | undefined,
    private readonly options: SubscribeOptions,
  ) {
    this.#from = parseFrom(options.from ?? 'now')
    nodes.subscriptions.add(this)
    options.signal?.addEventListener('abort', () => this.close())
    this.#connect()
  }

  follows(channel: string): boolean {
    const { selection } = this
    return typeof selection === 'string' ? selection === channel : channel.startsWith(selection.patterns.slice(0, -1))
  }

  reconnect(): void {
    if (!this.#isConnected) return
    this.#isConnected = false
    this.#deliver(() => this.options.onStatus?.({ type: 'waiting', server: '', reason: 'stopped', ms: 0 }))
    this.#connect()
  }

  #connect(): void {
    const { clock } = this.nodes
    clock.after(this.nodes.nextArrivalMs() - clock.ms, this.process, () => {
      if (clock.ms < this.nodes.upMs) return this.#connect()
      this.#isConnected = true
      this.#deliver(() => this.options.onStatus?.({ type: 'connected', server: '', transport: 'ws' }))
      this.read()
      if (!this.#hasCaughtUp) this.#deliver(() => this.options.onCaughtUp?.())
      this.#hasCaughtUp = true
    })
  }

  read(): void {
    if (this.process.isKilled) this.nodes.subscriptions.delete(this)
    if (!this.#isConnected || this.#isClosed) return
    const { events, cursor } = this.nodes.read(this.selection, this.#from)
    this.#from = { cursor }
    this.#deliver(() => {
      this.cursor = cursor
      if (this.handler) for (const event of events) this.handler(event)
      else this.#queue.push(...events)
      this.#wake()
    })
  }

  #deliver(run: () => void): void {
    const { clock, prng } = this.nodes
    const latencyMs = prng.chance(0.02) ? logUniform(prng, 100, 1500) : logUniform(prng, 1, 40)
    this.#deliveryMs = Math.max(this.#deliveryMs, clock.ms + latencyMs)
    clock.after(this.#deliveryMs - clock.ms, this.process, () => {
      if (!this.#isClosed && this.nodes.unreachableFrom !== this.process) run()
    })
  }

  /** Ends the subscription as the client does after a node has refused it for good. */
  refuse(error: CarillonError): void {
    this.#deliver(() => this.#end({ type: 'ended', error }))
  }

  close(): void {
    this.#end({ type: 'ended' })
  }

  #end(status: SubscriptionStatus): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.nodes.subscriptions.delete(this)
    this.options.onStatus?.(status)
    this.#wake()
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<BusEvent> {
    while (!this.#isClosed) {
      const event = this.#queue.shift()
      if (event) yield event
      else await this.#changed()
    }
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve
    })
  }
}
