// A workload for channels with a long age, and the check `long-lived channel`: a subscriber that returns within that
// age receives each message exactly once and no gap, although the origins of the messages have been retired meanwhile.

import { patternName } from '../../../src/core/channels/names.js'
import type { Delivery, From, Input, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { RunFacts } from '../checkers/cursor-chain.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'

const tenant = 'aged'
/** The channel `few` retains three messages, and `usual` has no rule. */
const notifications = ['n.0', 'n.1', 'n.2']
const all = [...notifications, 'few', 'usual']

export const longLivedRules = (seconds: number): string[] => [`n.*=1000:${seconds}s`, `few=3:${seconds}s`]

interface Sent {
  readonly channel: string
  readonly sentMs: number
  isAcknowledged: boolean
}

interface Reader {
  readonly names: readonly string[]
  /** The channels that `names` stand for. */
  readonly channels: readonly string[]
  readonly seen: Set<string>
  from: From
  /** When the reader was last up to date. */
  currentMs: number
  /** The reader must get all messages that are sent from this time on. */
  owedFromMs: number
  awayUntilMs: number
}

const fail = (incarnation: Incarnation, what: string): never => {
  throw new Violation('long-lived channel', `at ${incarnation.host.name}, ${what}`)
}

export class LongLived {
  readonly #sent = new Map<string, Sent>()
  readonly #readers: Reader[]
  /** The unfinished transfers that still have floors to send, with the time of their latest page. */
  readonly #unfinished = new Map<string, number>()

  constructor(
    private readonly run: { readonly world: World; readonly facts: RunFacts; readonly publishing: boolean },
    private readonly prng: Prng,
    private readonly ageMs: number,
  ) {
    const kinds = [notifications, ['n.0'], ['n.never'], ['few'], ['n.1', 'usual']].map((names) => [names, names])
    const start = { from: 'now', currentMs: 0, owedFromMs: Number.POSITIVE_INFINITY, awayUntilMs: 3000 } as const
    this.#readers = [...kinds, ...kinds, [[patternName('n.*')], notifications]].map(([names = [], channels = []]) => ({
      ...start,
      names,
      channels,
      seen: new Set(),
    }))
    this.#publish()
    this.#readAtRandomNode()
  }

  onStep({ id, engine }: Incarnation, input: Input): void {
    if (input.type !== 'received') return
    const { from, message } = input.message.type === 'relay' ? input.message : input
    if (message.type !== 'page') return
    // While a node is joining, a later transfer from the same sender must complete a broken one.
    const copy = `${id} ${engine.ready ? message.transfer : from}`
    // A sender forgets what it owes a receiver that has been silent for three suspect timeouts.
    const { nowMs, settings } = this.run.world
    const brokenMs = this.#unfinished.get(copy) ?? nowMs
    const isForgotten = nowMs - brokenMs > 3 * (settings.core.suspectTimeoutMs ?? 0)
    if (isForgotten) this.#unfinished.set(`${copy} ${brokenMs}`, brokenMs)
    if (message.isComplete) this.#unfinished.delete(copy)
    else if (message.parts.some(({ lost, since }) => lost > since)) this.#unfinished.set(copy, this.run.world.nowMs)
  }

  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(logUniform(prng, 20, 1000), () => this.#publish())
    const sent = { channel: prng.pick(all), sentMs: run.world.nowMs, isAcknowledged: false }
    const tail = `"${sent.channel}":${this.#sent.size}}`
    this.#sent.set(tail, sent)
    const messages = [{ tenant, channel: sent.channel, head: '', tail }]
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lossRate: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, minReplicas: 1 }),
      onEmitted: (_, settled) => {
        sent.isAcknowledged ||= settled.type === 'published' && settled.outcome.ok
      },
      onResult: () => {},
    })
  }

  #poll(incarnation: Incarnation, channels: readonly string[], from: From, limit: number): Delivery {
    const poll: Subscribe = { type: 'subscribe', subscriber: {}, tenant, channels, from, limit, waitMs: 0 }
    const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
    if (effect?.type === 'deferred') return this.#poll(incarnation, channels, from, limit)
    return effect?.type === 'page' ? effect.delivery : fail(incarnation, `a poll receives ${JSON.stringify(effect)}`)
  }

  /** Reads one page, and returns true if more follow. The reader may stop within the page, at the id of a message. */
  #readPage(incarnation: Incarnation, reader: Reader): boolean {
    const { prng } = this
    const { nowMs } = this.run.world
    const { messages, cursor, gap, more } = this.#poll(incarnation, reader.names, reader.from, prng.pick([1, 3, 1000]))
    const where = `${reader.names} from ${JSON.stringify(reader.from)}`
    if (gap && !this.#mayHaveGap(reader)) fail(incarnation, `${where} receives a false gap (${gap.reason})`)
    if (gap || reader.from === 'now') reader.owedFromMs = nowMs
    const last = messages.length > 0 && prng.chance(0.3) ? prng.pick(messages) : undefined
    for (const { tail } of last ? messages.slice(0, messages.indexOf(last) + 1) : messages) {
      if (reader.seen.has(tail)) fail(incarnation, `${tail} is delivered twice, now to ${where}`)
      reader.seen.add(tail)
    }
    reader.from = { cursor: last?.id ?? cursor }
    if (!more && !last) reader.currentMs = nowMs
    return more === true || last !== undefined
  }

  #mayHaveGap({ channels, currentMs }: Reader): boolean {
    const { facts, world } = this.run
    // The node that served the reader may have been behind, until it was suspected or lagged too much.
    const sinceMs = currentMs - 5000
    if (facts.mayHaveLostSince(sinceMs) || world.nowMs - sinceMs > this.ageMs) return true
    // A node whose transfer was interrupted cannot know which channels had evicted the records that it did not receive.
    if ([...this.#unfinished.values()].some((ms) => ms > sinceMs)) return true
    return channels.includes('few') || channels.includes('usual')
  }

  #readAtRandomNode(): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(logUniform(prng, 10, 200), () => this.#readAtRandomNode())
    const { incarnation, pausedUntilMs } = prng.pick(world.hosts)
    const reader = prng.pick(this.#readers)
    if (!incarnation || pausedUntilMs > world.nowMs || reader.awayUntilMs > world.nowMs) return
    world.input(incarnation, { type: 'tick' })
    if (!incarnation.alive || !incarnation.engine.ready) return
    if (!this.#readPage(incarnation, reader) || prng.chance(0.05))
      reader.awayUntilMs = world.nowMs + logUniform(prng, 100, 40_000)
  }

  /** Checks the healed cluster. */
  finish(): void {
    const { world, facts } = this.run
    const [incarnation] = world.members
    if (!incarnation) return
    const retained = new Set(this.#poll(incarnation, all, 'earliest', 10_000).messages.map(({ tail }) => tail))
    for (const reader of this.#readers) while (this.#readPage(incarnation, reader));
    for (const [tail, { channel, sentMs, isAcknowledged }] of this.#sent) {
      const isSafe = isAcknowledged && !facts.mayHaveLostSince(sentMs)
      if (isSafe && notifications.includes(channel) && world.nowMs - sentMs < this.ageMs && !retained.has(tail))
        fail(incarnation, `${tail} was evicted before its age`)
      for (const { channels, owedFromMs, seen, names } of this.#readers)
        if ((isSafe || retained.has(tail)) && channels.includes(channel) && sentMs > owedFromMs && !seen.has(tail))
          fail(incarnation, `${names} has missed ${tail} without a gap`)
    }
  }
}
