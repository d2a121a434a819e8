import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import type { CarillonError } from '../../../../src/sdk/client/core/errors.js'
import type { BusEvent } from '../../../../src/sdk/client/core/event.js'
import type { HttpReply } from '../../../../src/sdk/client/core/failure.js'
import { type ClientInput, ClientMachine } from '../../../../src/sdk/client/core/machine.js'
import type { MultiplexedSubscriber, SubscriptionStatus } from '../../../../src/sdk/client/core/multiplexer-entry.js'
import type { ClientEffect } from '../../../../src/sdk/client/core/network.js'
import { type ConnectOptions, type TransportName, withDefaults } from '../../../../src/sdk/client/core/options.js'
import type { PublishCall, Published, PublishOptions } from '../../../../src/sdk/client/core/outbox.js'
import { Prng } from '../../../../src/tools/verify/prng.js'

// The core of the client in virtual time, with a model of a cluster, a token endpoint and an application around it.

export const servers = ['http://a', 'http://b', 'http://c'] as const

export interface Stored {
  readonly channel: string
  readonly n: number
  readonly key?: string
}

/** `mute`: it handles requests, but its responses are lost. A reply is what a proxy says in its place. */
export type Health = 'up' | 'dead' | 'paused' | 'mute' | HttpReply

interface Wanted {
  readonly subscription: number
  readonly channels: readonly string[]
  readonly from: string
}

/** A request or socket that the client has opened. */
export interface Wire {
  readonly io: number
  readonly server: string
  readonly kind: TransportName | 'publish' | 'other'
  readonly atMs: number
  readonly body: string
  readonly query: URLSearchParams
  token: string
  /** When the last frame on it arrives. Later ones do not pass it. */
  lastMs: number
  isServed: boolean
  /** True once a socket has carried a publish. */
  hasPublished?: boolean
  /** The index in the log at which each subscription is. */
  readonly positions: Map<number, { readonly channels: readonly string[]; at: number }>
}

export const errorReply = (status: number, code: string, more: object = {}): HttpReply => ({
  status,
  text: JSON.stringify({ error: { code, message: `because of ${code}` }, ...more }),
})

const kinds: { readonly [name: string]: Wire['kind'] } = {
  socket: 'ws',
  events: 'sse',
  poll: 'poll',
  publish: 'publish',
}

/** A subscription of the application. It processes one event in `eventMs`. */
export class Consumer implements MultiplexedSubscriber {
  readonly backlog: Backlog
  readonly withText = false
  readonly events: BusEvent[] = []
  readonly statuses: SubscriptionStatus[] = []
  member: string | undefined
  isClosed = false
  #isBusy = false

  constructor(
    private readonly world: World,
    readonly channels: readonly string[],
    from: string,
    public eventMs: number,
    maxEvents: number,
    readonly connectTimeoutMs: number | undefined,
  ) {
    this.backlog = new Backlog(from, maxEvents)
  }

  get numbers(): readonly unknown[] {
    return this.events.map((event) => event.message?.['n'] ?? 'gap')
  }

  onStatus(status: SubscriptionStatus): void {
    this.statuses.push(status)
  }

  onReceived(): void {
    const event = this.backlog.next
    if (this.#isBusy || !event) return
    this.#isBusy = true
    this.world.after(this.eventMs, () => {
      this.#isBusy = false
      if (this.isClosed) return
      const wasFull = this.backlog.isFull
      this.events.push(event)
      this.backlog.markProcessed()
      if (wasFull && !this.backlog.isFull) this.world.step({ type: 'resume' })
      this.onReceived()
    })
  }

  close(): void {
    this.isClosed = true
    this.world.step({ type: 'unsubscribe', subscriber: this })
  }
}

export interface Sent extends PublishCall {
  readonly atMs: number
  endMs?: number
  published?: Published
  error?: CarillonError
}

export class World {
  ms = 0
  machine: ClientMachine
  readonly prng: Prng
  readonly log: Stored[] = []
  /** Messages before this index are evicted. */
  floor = 0
  readonly health = new Map<string, Health>()
  /** Transports that a proxy does not let through. */
  readonly blocked = new Map<Wire['kind'], 'hangs' | 'fails'>()
  /** What the token function does, how long its tokens last, and the channels that they lack. */
  tokenFunction: 'works' | 'fails' | 'hangs' | 'slow' | 'forges' = 'works'
  tokenSeconds = 3600
  forbidden: readonly string[] = []
  /** Whether a refusal names the forbidden messages of a batch. If not, the client must search for them. */
  namesErrors = false
  /** Whether the client may publish on WebSockets. */
  publishesFrames = false
  /** How far the client's calendar is ahead. */
  skewMs = 0
  readonly tokenCalls: boolean[] = []
  readonly open = new Map<number, Wire>()
  readonly wires: Wire[] = []
  readonly reports: CarillonError[] = []
  readonly troubles: string[] = []
  /** Called after each step of the core. */
  onStep: () => void = () => {}
  /** Nodes name each other with these loads, or behind a proxy not at all. */
  loads: ReadonlyMap<string, number> | undefined
  #tasks: { readonly atMs: number; readonly run: () => void }[] = []
  #producers = 0
  /** What each producer has settled. */
  readonly #ackedBelow = new Map<string, number>()

  constructor(
    private readonly options: Partial<ConnectOptions> = {},
    seed = '1',
  ) {
    this.prng = new Prng(seed)
    this.machine = this.#newMachine()
  }

  #newMachine(): ClientMachine {
    const options = withDefaults({ servers, discover: false, ...this.options })
    return new ClientMachine(
      { ...options, mayPublishFrames: () => this.publishesFrames },
      this.prng.next,
      () => `producer-${this.#producers++}`,
      (reason) => this.troubles.push(reason),
    )
  }

  /** Replaces the client, as a restart of its program does. */
  restart(): void {
    this.machine = this.#newMachine()
  }

  after(ms: number, run: () => void): void {
    const atMs = this.ms + ms
    this.#tasks.splice(this.#tasks.findLastIndex((task) => task.atMs <= atMs) + 1, 0, { atMs, run })
  }

  /** Lets time pass. */
  run(ms: number): void {
    const endMs = this.ms + ms
    for (let steps = 0; ; steps++) {
      if (steps > 1_000_000) throw new Error('the client does not come to rest')
      const [task] = this.#tasks
      const nextMs = Math.max(this.ms, Math.min(task?.atMs ?? Number.POSITIVE_INFINITY, this.machine.wakeAt))
      if (nextMs > endMs) break
      this.ms = nextMs
      if (task && task.atMs <= nextMs) this.#tasks.shift()?.run()
      else this.step({ type: 'tick' })
    }
    this.ms = endMs
  }

  step(input: ClientInput): void {
    const { machine } = this
    for (const effect of machine.step(input, { ms: this.ms, wall: this.ms + this.skewMs }))
      this.#carryOut(effect, machine)
    this.onStep()
  }

  subscribe(
    channels: readonly string[],
    { from = 'now', eventMs = 0, backlog = 1000, connectTimeoutMs = undefined as number | undefined } = {},
  ): Consumer {
    const subscriber = new Consumer(this, channels, from, eventMs, backlog, connectTimeoutMs)
    this.step({ type: 'subscribe', subscriber })
    return subscriber
  }

  publish(channel: string, n: number, options: PublishOptions = {}): Sent {
    const end = (result: Partial<Sent>): void => {
      if (publish.endMs !== undefined) throw new Error(`publish ${n} has two results`)
      Object.assign(publish, result, { endMs: this.ms })
    }
    const publish: Sent = {
      channel,
      payload: JSON.stringify({ n }),
      options,
      atMs: this.ms,
      resolve: (published) => end({ published }),
      reject: (error) => end({ error: error as CarillonError }),
    }
    this.step({ type: 'publish', publish })
    return publish
  }

  /** Another client publishes. */
  append(...messages: readonly Stored[]): void {
    this.log.push(...messages)
    for (const connection of this.open.values()) this.#push(connection)
  }

  set(server: string, health: Health): void {
    this.health.set(server, health)
    for (const connection of this.open.values()) {
      if (connection.server !== server) continue
      if (health === 'up') this.#push(connection)
      else if (health === 'dead' || typeof health === 'object') this.#fail(connection, 'the connection was reset')
    }
  }

  /** The nodes end their streams with this error. */
  endStreams(code: string): void {
    for (const connection of this.open.values()) {
      this.#send(connection, [{ error: { code, message: code } }])
      this.#fail(connection, 'the stream ended')
    }
  }

  of(kind: Wire['kind']): readonly Wire[] {
    return this.wires.filter((connection) => connection.kind === kind)
  }

  #carryOut(effect: ClientEffect, machine: ClientMachine): void {
    if (effect.type === 'notify') this.after(0, effect.notify)
    else if (effect.type === 'report') this.reports.push(effect.error)
    else if (effect.type === 'getToken') this.#getToken(effect.call, effect.isRefused, machine)
    else if (effect.type === 'abort') this.open.delete(effect.io)
    else if (effect.type === 'send') {
      const connection = this.open.get(effect.io)
      if (!connection) throw new Error('the client sends on a closed socket')
      const frame = JSON.parse(effect.text)
      connection.hasPublished ||= frame.type === 'publish'
      this.#later(connection, () =>
        frame.type === 'publish' ? this.#published(connection, frame) : this.#received(connection, frame),
      )
    } else {
      const { host, pathname, searchParams } = new URL(effect.url)
      const token = effect.type === 'connect' ? effect.token : (effect.headers['authorization']?.slice(7) ?? '')
      const connection: Wire = {
        io: effect.io,
        server: `http://${host}`,
        kind: kinds[pathname.split('/').at(-1) ?? ''] ?? 'other',
        atMs: this.ms,
        body: (effect.type === 'fetch' && effect.body) || '',
        query: searchParams,
        token,
        lastMs: 0,
        isServed: false,
        positions: new Map(),
      }
      this.open.set(connection.io, connection)
      this.wires.push(connection)
      // A request arrives even if the client has given up on it.
      this.#later(connection, () => this.#arrived(connection))
    }
  }

  #getToken(call: number, isRefused: boolean, machine: ClientMachine): void {
    const { tokenFunction: way } = this
    const iat = Math.floor(this.ms / 1000)
    const claims = { iat, exp: iat + this.tokenSeconds, forbidden: this.forbidden, call, isForged: way === 'forges' }
    const token = `h.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.s`
    const input: ClientInput =
      way === 'fails' ? { type: 'tokenFailed', call, error: new Error('502') } : { type: 'token', call, token }
    this.tokenCalls.push(isRefused)
    if (way !== 'hangs') this.after(way === 'slow' ? 7000 : 5, () => machine === this.machine && this.step(input))
  }

  #claimsOf({ token }: Wire): {
    readonly exp: number
    readonly forbidden: readonly string[]
    readonly isForged?: boolean
  } {
    if (typeof this.options.token !== 'function') return { exp: Number.POSITIVE_INFINITY, forbidden: this.forbidden }
    return JSON.parse(Buffer.from(token.split('.')[1] ?? '', 'base64url').toString())
  }

  #isAdmitted(connection: Wire): boolean {
    const { exp, isForged } = this.#claimsOf(connection)
    return !isForged && this.ms < exp * 1000
  }

  /** Keeps the order on a wire. */
  #later(connection: Wire, run: () => void): void {
    connection.lastMs = Math.max(connection.lastMs, this.ms + this.prng.integer(1, 20))
    this.after(connection.lastMs - this.ms, run)
  }

  #tell(connection: Wire, input: ClientInput): void {
    if (this.health.get(connection.server) !== 'mute')
      this.#later(connection, () => this.open.get(connection.io) === connection && this.step(input))
  }

  #fail(connection: Wire, reason: string, inDoubt = true): void {
    connection.isServed = false
    this.#tell(connection, { type: 'failed', io: connection.io, failure: { reason: reason, inDoubt } })
  }

  /** Browsers do not show why a socket was refused. */
  #reply(connection: Wire, reply: HttpReply): void {
    connection.isServed = false
    if (connection.kind === 'ws') this.#fail(connection, 'the WebSocket failed')
    else this.#tell(connection, { type: 'response', io: connection.io, reply })
  }

  #answer(connection: Wire, body: object): void {
    this.#reply(connection, { status: 200, text: JSON.stringify(body) })
  }

  #send(connection: Wire, frames: readonly object[]): void {
    const texts = frames.map((frame) => JSON.stringify(frame))
    if (texts.length > 0) this.#tell(connection, { type: 'frames', io: connection.io, texts })
  }

  get #list(): object {
    return { members: [...(this.loads ?? [])].map(([url, subscribers]) => ({ url, subscribers })) }
  }

  #arrived(connection: Wire): void {
    const health = this.health.get(connection.server) ?? 'up'
    const block = this.blocked.get(connection.kind)
    if (health === 'paused' || block === 'hangs') return
    if (health === 'dead') this.#fail(connection, 'connection refused', false)
    else if (block) this.#reply(connection, { status: 400, text: 'no' })
    else if (typeof health === 'object') this.#reply(connection, health)
    else if (connection.kind === 'other') this.#answer(connection, this.#list)
    else if (!this.#isAdmitted(connection)) this.#reply(connection, errorReply(401, 'unauthorized'))
    else if (connection.kind === 'publish')
      this.#reply(connection, this.#store(connection, JSON.parse(connection.body)))
    else if (connection.kind === 'poll') this.#poll(connection)
    else this.#stream(connection)
  }

  /** Like a request, a frame is executed even if the client has given up on it. */
  #published(connection: Wire, frame: { readonly id: number }): void {
    const health = this.health.get(connection.server) ?? 'up'
    if (health !== 'up' && health !== 'mute') return
    const { status, text } = this.#isAdmitted(connection)
      ? this.#store(connection, frame)
      : errorReply(401, 'unauthorized')
    const head = status === 200 ? { type: 'published', id: frame.id } : { type: 'error', id: frame.id, status }
    this.#send(connection, [{ ...head, ...JSON.parse(text) }])
  }

  #store(connection: Wire, body: ReturnType<typeof JSON.parse>): HttpReply {
    const { messages: given, producer, sequence, acked_below: ackedBelow = sequence } = body
    let number = sequence
    const messages: readonly { channel: string; key: string; message: { n: number } }[] = given.map(
      (each: { key?: string }) => ({ ...each, key: each.key ?? `carillon:${producer}:${number++}` }),
    )
    const { forbidden } = this.#claimsOf(connection)
    const error = { code: 'forbidden', message: 'because of forbidden', status: 403 }
    const errors = messages.flatMap(({ channel }, index) => (forbidden.includes(channel) ? { ...error, index } : []))
    if (errors.length > 0) return errorReply(403, 'forbidden', this.namesErrors ? { error: { ...error, errors } } : {})
    const indexOf = (key: string): number => this.log.findIndex((stored) => stored.key === key)
    if (ackedBelow < sequence && indexOf(`carillon:${producer}:${sequence - 1}`) < 0)
      return errorReply(503, 'overloaded')
    const isSettled = ({ key }: { key: string }): boolean => {
      const [, id = '', digits] = key.split(':')
      return Number(digits) < (this.#ackedBelow.get(id) ?? 0) && indexOf(key) >= 0
    }
    if (messages.some(isSettled)) return errorReply(409, 'key_conflict')
    if (producer) this.#ackedBelow.set(producer, Math.max(ackedBelow, this.#ackedBelow.get(producer) ?? 0))
    const duplicates = messages.flatMap(({ key }, i) => (indexOf(key) < 0 ? [] : [i]))
    this.append(
      ...messages
        .filter(({ key }) => indexOf(key) < 0)
        .map(({ channel, key, message: { n } }) => ({ channel, key, n })),
    )
    const ids = messages.map(({ key }) => `c${indexOf(key) + 1}`)
    return { status: 200, text: JSON.stringify({ message_ids: ids, replicas: 3, duplicates }) }
  }

  /** Returns the frames with which a subscription begins. */
  #begin(connection: Wire, { subscription, channels, from }: Wanted): readonly object[] {
    const refusal = (code: string) => [{ type: 'error', subscription, error: { code, message: code } }]
    if (channels.some((channel) => this.#claimsOf(connection).forbidden.includes(channel))) return refusal('forbidden')
    if (channels.includes('full')) return refusal('overloaded')
    let at = Number(from.slice(1))
    if (from === 'now') at = this.log.length
    if (from === 'earliest') at = this.floor
    if (Number.isNaN(at)) return refusal('bad_cursor')
    connection.positions.set(subscription, { channels, at })
    if (connection.kind === 'poll') return []
    const isCaughtUp = this.publishesFrames && at === this.log.length
    const types = isCaughtUp ? ['subscribed', 'caught_up'] : ['subscribed']
    return types.map((type) => ({ type, subscription, cursor: `c${at}` }))
  }

  /** Returns the frames of all new messages, and moves the positions. */
  #read(connection: Wire): readonly object[] {
    return [...connection.positions].flatMap(([subscription, position]) => {
      const { channels, at } = position
      const isWanted = ({ channel }: Stored): boolean => channels.includes(channel)
      const from = Math.max(at, this.floor)
      const gaps = this.log.slice(at, from).some(isWanted)
        ? [{ type: 'gap', subscription, reason: 'evicted', cursor: `c${from}` }]
        : []
      position.at = this.log.length
      const frameOf = ({ channel, n }: Stored, i: number) => ({
        type: 'message',
        subscription,
        channel,
        message: { message_id: `c${from + i + 1}`, n },
      })
      return [...gaps, ...this.log.slice(from).flatMap((stored, i) => (isWanted(stored) ? frameOf(stored, i) : []))]
    })
  }

  #heartbeats(connection: Wire): readonly object[] {
    return [...connection.positions].map(([subscription, { at }]) => ({
      type: 'heartbeat',
      subscription,
      cursor: `c${at}`,
    }))
  }

  #isServing(connection: Wire): boolean {
    return (
      connection.isServed &&
      this.open.get(connection.io) === connection &&
      this.health.get(connection.server) !== 'paused'
    )
  }

  #push(connection: Wire): void {
    if (!this.#isServing(connection)) return
    // A connection that has lost bytes delivers no later ones.
    if (this.health.get(connection.server) === 'mute') connection.isServed = false
    const frames = this.#read(connection)
    if (connection.kind !== 'poll') this.#send(connection, frames)
    else if (frames.length > 0) this.#answer(connection, { frames: [...frames, ...this.#heartbeats(connection)] })
  }

  #poll(connection: Wire): void {
    const { subscriptions, timeout }: { subscriptions: readonly Wanted[]; timeout: number } = JSON.parse(
      connection.body,
    )
    const first = [...subscriptions.flatMap((wanted) => this.#begin(connection, wanted)), ...this.#read(connection)]
    const end = (): void =>
      this.#answer(connection, { frames: [...first, ...this.#read(connection), ...this.#heartbeats(connection)] })
    connection.isServed = true
    if (first.length > 0) end()
    else
      this.after(
        Math.min(timeout * 1000, this.#claimsOf(connection).exp * 1000 - this.ms),
        () => this.#isServing(connection) && end(),
      )
  }

  #stream(connection: Wire): void {
    connection.isServed = this.health.get(connection.server) !== 'mute'
    if (connection.kind === 'ws') this.#tell(connection, { type: 'opened', io: connection.io })
    else
      for (const wanted of JSON.parse(connection.body).subscriptions)
        this.#received(connection, { type: 'subscribe', ...wanted })
    const check = (seconds: number): void => {
      if (!connection.isServed || this.open.get(connection.io) !== connection) return
      this.after(1000, () => check(seconds + 1))
      this.#push(connection)
      if (!this.#isServing(connection)) return
      const { query } = connection
      const isPinged = query.has('ping') && (this.loads || query.get('known') !== '1')
      if (isPinged && seconds % 10 === 1)
        this.#send(connection, [seconds === 1 && this.loads ? { type: 'nodes', ...this.#list } : { type: 'ping' }])
      if (!this.#isAdmitted(connection)) {
        this.#send(connection, [{ error: { code: 'unauthorized', message: 'the token has expired' } }])
        this.#fail(connection, 'the stream ended')
      } else if (seconds % 25 === 0) this.#send(connection, this.#heartbeats(connection))
    }
    check(1)
  }

  #received(connection: Wire, frame: Wanted & { readonly type: string; readonly token: string }): void {
    this.#push(connection)
    // A node that was paused has lost nothing. For simplicity, this one gives the connection up.
    if (!this.#isServing(connection)) connection.isServed = false
    else if (frame.type === 'subscribe')
      this.#send(connection, [...this.#begin(connection, frame), ...this.#read(connection)])
    else if (frame.type === 'unsubscribe') connection.positions.delete(frame.subscription)
    else if (this.#isAdmitted({ ...connection, token: frame.token })) connection.token = frame.token
    else this.#send(connection, [{ type: 'error', id: 0, error: { code: 'unauthorized', message: 'refused' } }])
  }
}
