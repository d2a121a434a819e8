// Clients of last values, and the rule `lastValue`: a value stays until a later write replaces or deletes it, whatever
// happens to its origin, and a subscriber gets it exactly once or gets a gap.
import { patternName } from '../../../src/core/channels/names.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { DeliveredMessage, Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { vectorOf } from '../checkers/model.js'
import type { Views } from '../checkers/views.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'

const tenant = 'lasting'
const names = Array.from({ length: 24 }, (_, i) => `v.${i}`)
const pattern = [patternName('v.*')]

interface Write {
  readonly channel: string
  readonly isDeletion: boolean
  /** The Lamport time: infinite while the outcome is unknown, and 0 after a refusal. */
  time: number
}

/** A subscriber that reads one page now and then, at any node. After a gap it starts again. */
interface Reader {
  from: From
  readonly seen: Set<string>
}

const fail = (incarnation: Incarnation, what: string): never => {
  throw new Violation('lastValue', `at ${incarnation.host.name}, ${what}`)
}

const summary = (messages: readonly DeliveredMessage[]): string => messages.map(({ tail }) => tail).join(' ')

export class LastValue {
  readonly #writes = new Map<string, Write>()
  /** The acknowledged writes that each member is known to have held, or to have held a later write for. */
  readonly #held = new Map<NodeId, ReadonlySet<Write>>()
  readonly #readers: Reader[] = [0, 1, 2, 3].map(() => ({ from: { last: 1 }, seen: new Set() }))

  constructor(
    private readonly run: { readonly world: World; readonly views: Views; readonly publishing: boolean },
    private readonly prng: Prng,
  ) {
    this.#publish()
    this.#visit()
  }

  /** Some channels change often, and others keep a value for longer than its origin lives. */
  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(prng.chance(0.3) ? 0 : prng.logUniform(50, 1500), () => this.#publish())
    const channel = prng.pick(names.slice(0, prng.integer(1, names.length)))
    const write: Write = { channel, isDeletion: prng.chance(0.2), time: Number.POSITIVE_INFINITY }
    const tail = `"${channel}":${this.#writes.size}}`
    this.#writes.set(tail, write)
    const messages = [{ tenant, channel, head: '', tail, ...(write.isDeletion && { ttlMs: 1 }) }]
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lost: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, ack: 'all', minReplicas: 1 }),
      emitted: (incarnation, settled) => {
        if (settled.type !== 'published') return
        if (settled.outcome.ok) this.#acknowledged(incarnation, write, settled.outcome.ids[0] ?? '')
        else if (!settled.outcome.unknown) write.time = 0
      },
      got: () => {},
    })
  }

  #acknowledged(incarnation: Incarnation, write: Write, id: string): void {
    write.time = vectorOf(id).time
    if (incarnation.host.isObserver) return
    const all = [...(this.#held.get(incarnation.id) ?? []), write]
    for (const member of this.run.views.of(incarnation).members)
      this.#held.set(member, new Set([...(this.#held.get(member) ?? []), ...all]))
  }

  #ask(incarnation: Incarnation, channels: readonly string[], from: From, limit: number): Delivery {
    const poll: Subscribe = { type: 'subscribe', subscriber: {}, tenant, channels, from, limit, waitMs: 0 }
    const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
    if (effect?.type === 'deferred') return this.#ask(incarnation, channels, from, limit)
    return effect?.type === 'page' ? effect.delivery : fail(incarnation, `a poll gets ${JSON.stringify(effect)}`)
  }

  /** Reads one page. The reader may lose its connection within the page, and then keeps the id of a message. */
  #turn(incarnation: Incarnation, reader: Reader): 'gap' | 'more' | 'end' {
    const { prng } = this
    const { messages, cursor, gap, more } = this.#ask(incarnation, pattern, reader.from, prng.pick([1, 3, 1000]))
    if (gap) {
      reader.from = { last: 1 }
      reader.seen.clear()
      return 'gap'
    }
    const last = messages.length > 0 && prng.chance(0.3) ? prng.pick(messages) : undefined
    for (const { tail } of last ? messages.slice(0, messages.indexOf(last) + 1) : messages) {
      if (reader.seen.has(tail)) fail(incarnation, `${tail} comes twice, now from ${JSON.stringify(reader.from)}`)
      reader.seen.add(tail)
    }
    reader.from = { cursor: last?.id ?? cursor }
    return more || last ? 'more' : 'end'
  }

  #visit(): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(prng.logUniform(10, 200), () => this.#visit())
    const { incarnation, pausedUntilMs } = prng.pick(world.hosts)
    if (!incarnation || pausedUntilMs > world.nowMs) return
    world.input(incarnation, { type: 'tick' })
    if (!incarnation.alive || !incarnation.engine.ready) return
    this.#turn(incarnation, prng.pick(this.#readers))
    if (prng.chance(0.05)) this.#snapshot(incarnation)
  }

  /** Returns the values of a node, and checks that pages of a pattern give the same without a gap. */
  #snapshot(incarnation: Incarnation): readonly DeliveredMessage[] {
    const { messages } = this.#ask(incarnation, names, { last: 1 }, 1000)
    const reader: Reader = { from: { last: 1 }, seen: new Set() }
    for (let result = 'more'; result !== 'end'; result = this.#turn(incarnation, reader))
      if (result === 'gap') fail(incarnation, 'a new subscriber gets a gap')
    const paged = [...reader.seen].join(' ')
    if (paged !== summary(messages)) fail(incarnation, `pages give ${paged}, and one answer gives ${summary(messages)}`)
    return messages.filter(({ tail }) => !this.#writes.get(tail)?.isDeletion)
  }

  /** Checks the healed cluster. */
  finish(): void {
    const { members, incarnations } = this.run.world
    const [incarnation] = members
    if (!incarnation) return
    const values = this.#snapshot(incarnation)
    for (const other of incarnations) {
      const theirs = summary(this.#snapshot(other))
      if (theirs !== summary(values)) fail(other, `the values are ${theirs}, and elsewhere ${summary(values)}`)
    }
    for (const write of new Set(members.flatMap(({ id }) => [...(this.#held.get(id) ?? [])])))
      this.#checkKept(incarnation, write, values)
    for (const reader of this.#readers) this.#checkReader(incarnation, reader, values)
  }

  #writesSince(channel: string, time: number): Write[] {
    return [...this.#writes.values()].filter((write) => write.channel === channel && write.time >= time)
  }

  #checkKept(incarnation: Incarnation, { channel, time }: Write, values: readonly DeliveredMessage[]): void {
    const value = values.find((each) => each.channel === channel)
    const written = value && Math.min(vectorOf(value.id).time, this.#writes.get(value.tail)?.time ?? 0)
    if (written !== undefined && written < time) fail(incarnation, `${value?.tail} has outlived a later write`)
    if (!value && !this.#writesSince(channel, time).some(({ isDeletion }) => isDeletion))
      fail(incarnation, `${channel} has lost its value`)
  }

  /** A reader may have skipped a value in favour of a later write that has died with its node. */
  #checkReader(incarnation: Incarnation, reader: Reader, values: readonly DeliveredMessage[]): void {
    while (this.#turn(incarnation, reader) !== 'end');
    for (const { channel, tail, id } of values)
      if (!reader.seen.has(tail) && this.#writesSince(channel, vectorOf(id).time).length === 1)
        fail(incarnation, `a subscriber has missed ${tail} without a gap`)
  }
}
