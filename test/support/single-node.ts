import { Engine } from '../../src/core/engine.js'
import { ephemeralLimits } from '../../src/core/ephemeral/limits.js'
import type { Now } from '../../src/core/log/hybrid-logical-clock.js'
import { createNodeId, type NodeId } from '../../src/core/log/node-id.js'
import type { NewMessage, Owned } from '../../src/core/log/record.js'
import type { Entry, OriginLog } from '../../src/core/log/record-store.js'
import { MeshLog } from '../../src/core/mesh/mesh-log.js'
import type { GaugeName } from '../../src/core/metric-names.js'
import { type CoreOptions, coreDefaults } from '../../src/core/options.js'
import type { NewEphemeral, PeerMessage } from '../../src/core/peer-messages.js'
import type {
  DeliveredMessage,
  Delivery,
  Effect,
  From,
  Outcome,
  Publish,
  PublishEphemeral,
  Subscribe,
  Subscriber,
} from '../../src/core/step.js'
import { toByteString } from '../../src/server/json/to-byte-string.js'
import { encodeMessageStart } from '../../src/server/protocols/subscribing.js'
import { Deferrals } from './deferrals.js'

export const wallMs = Date.UTC(2026, 0, 1)

export const nodeId = (number: number): NodeId => createNodeId(wallMs + number, () => 0)

/** Fields of a message, with a key and its digest in a short form. */
export type MessageFields = Partial<Owned> & { readonly key?: string; readonly digest?: string }

const toDigest = (text: string): number =>
  [...text].reduce((hash, letter) => (hash * 31 + letter.charCodeAt(0)) % 2 ** 31, 0)

/** For ASCII texts. */
export const message = (channel: string, text: unknown, { key, digest = '', ...more }: MessageFields = {}): Owned => ({
  tenant: 'main',
  channel,
  head: '',
  tail: `"text":${JSON.stringify(text)}}`,
  ...(key !== undefined && { dedupKey: { user: '', key, digest: toDigest(digest) } }),
  ...more,
})

export const entry = (origin: OriginLog, seq: number, time: number, channel = 'a', more: MessageFields = {}): Entry =>
  origin.append(message(channel, seq, more), seq, time, time)[0]

/** The message as subscribers get it, one character for each byte. */
export const messageText = (message: DeliveredMessage): string => {
  const { length } = toByteString(`"channel":${JSON.stringify(message.channel)},"message":`)
  return `${encodeMessageStart(message).slice(length)}${message.tail}`
}

export const textsOf = ({ messages, ephemeral = [] }: Delivery): unknown[] => [
  ...messages.map((message) => JSON.parse(messageText(message)).text),
  ...ephemeral.map(({ tail }) => JSON.parse(`{${tail}`).text),
]

let made = 0
let lastSequence = 0

/** Returns the input that publishes these messages as ephemeral ones. Their sender is named after the principal. */
export const toEphemeralInput = (messages: Owned | readonly Owned[], principal?: string): PublishEphemeral => {
  const convert = ({ tenant, channel, tail, ttlMs = ephemeralLimits.defaultTtlMs }: Owned): NewEphemeral => {
    lastSequence++
    return { tenant, channel, tail, attributes: '', producer: principal ?? 'server', sequence: lastSequence, ttlMs }
  }
  return { type: 'publishEphemeral', publisher: {}, messages: [messages].flat().map(convert), principal }
}

/** One engine alone, without a peer port. The test moves its clock and collects its effects. */
export class SingleNode {
  readonly engine: Engine
  effects: Effect[] = []
  /** The most work that one step has done. */
  maxWork = 0
  readonly #deferrals = new Deferrals()
  readonly #deferred: Subscribe[] = []

  constructor(
    options: Partial<CoreOptions> = {},
    public ms = 1000,
    Log = MeshLog,
  ) {
    const chance = ++made / 1000
    this.engine = new Engine({
      options: { ...coreDefaults, address: '', ...options },
      random: () => chance,
      now: this.now,
      Log,
    })
  }

  get now(): Now {
    return { ms: this.ms, wall: wallMs + this.ms }
  }

  step(input: Parameters<Engine['step']>[0]): readonly Effect[] {
    const effects = this.engine.step(input, this.now)
    this.effects.push(...effects)
    this.maxWork = Math.max(this.maxWork, this.engine.work)
    this.#deferred.push(...this.#deferrals.onStep(input, effects))
    return effects
  }

  /** Sends the deferred polls again, as the client port does. */
  resume(): void {
    for (let poll = this.#deferred.shift(); poll; poll = this.#deferred.shift())
      if (this.#deferrals.isDue(poll)) this.step(poll)
  }

  /** Lets time pass, and wakes the engine at the times that it asks for. */
  pass(ms: number): void {
    const end = this.ms + ms
    this.resume()
    while (this.engine.wakeAt <= end) {
      this.ms = Math.max(this.ms + 1, Math.ceil(this.engine.wakeAt))
      this.step({ type: 'tick' })
    }
    this.ms = end
  }

  publish(messages: NewMessage | readonly NewMessage[], more: Partial<Publish> = {}): Outcome | undefined {
    const publisher = {}
    const list = Array.isArray(messages) ? messages : [messages]
    this.step({ type: 'publish', publisher, messages: list, minReplicas: 1, ...more })
    return this.outcomeOf(publisher)
  }

  publishEphemeral(messages: Owned | readonly Owned[], principal?: string): Outcome | undefined {
    const input = toEphemeralInput(messages, principal)
    this.step(input)
    return this.outcomeOf(input.publisher)
  }

  outcomeOf(publisher: object): Outcome | undefined {
    const effect = this.effects.find((each) => each.type === 'published' && each.publisher === publisher)
    return effect?.type === 'published' ? effect.outcome : undefined
  }

  poll(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): PollResult {
    const subscriber: Subscriber = {}
    this.step({ type: 'subscribe', subscriber, tenant: 'main', channels, from, limit: 100, waitMs: 60_000, ...more })
    this.resume()
    return new PollResult(this, more.subscriber ?? subscriber)
  }

  received(from: NodeId, message: PeerMessage): readonly Effect[] {
    return this.step({ type: 'received', from, message })
  }

  gauge(name: GaugeName): number {
    return this.engine.status(this.now).gauges[name] ?? Number.NaN
  }
}

/** A poll and its result. */
export class PollResult {
  constructor(
    readonly node: SingleNode,
    readonly subscriber: Subscriber,
  ) {}

  get delivery(): Delivery | undefined {
    const effect = this.node.effects.find((each) => each.type === 'page' && each.subscribers.includes(this.subscriber))
    return effect?.type === 'page' ? effect.delivery : undefined
  }

  get refusal(): string | undefined {
    const effect = this.node.effects.find((each) => each.type === 'refuse' && each.subscriber === this.subscriber)
    return effect?.type === 'refuse' ? effect.code : undefined
  }

  get texts(): unknown[] {
    return this.delivery ? textsOf(this.delivery) : []
  }

  get cursor(): string {
    return this.delivery?.cursor ?? ''
  }
}
