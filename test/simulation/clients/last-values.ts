// A workload for last values, and the check `last value`: a value stays until a later write replaces or deletes it,
// whatever happens to its origin. A subscriber receives it exactly once, or receives a gap.

import { patternName } from '../../../src/core/channels/names.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { DeliveredMessage, Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { parsePosition } from '../checkers/model.js'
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
  throw new Violation('last value', `at ${incarnation.host.name}, ${what}`)
}

const summary = (messages: readonly DeliveredMessage[]): string => messages.map(({ tail }) => tail).join(' ')

export class LastValue {
  readonly #writes = new Map<string, Write>()
  /** For each member, the acknowledged writes that it must have, unless a later write has replaced them. */
  readonly #held = new Map<NodeId, ReadonlySet<Write>>()
  readonly #readers: Reader[] = [0, 1, 2, 3].map(() => ({ from: { last: 1 }, seen: new Set() }))

  constructor(
    private readonly run: { readonly world: World; readonly views: Views; readonly publishing: boolean },
    private readonly prng: Prng,
  ) {
    this.#publish()
    this.#readAtRandomNode()
  }

  /** Some channels change often, and others have a value that outlives its origin. */
  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(prng.chance(0.3) ? 0 : logUniform(prng, 50, 1500), () => this.#publish())
    const channel = prng.pick(names.slice(0, prng.integer(1, names.length)))
    const write: Write = { channel, isDeletion: prng.chance(0.2), time: Number.POSITIVE_INFINITY }
    const tail = `"${channel}":${this.#writes.size}}`
    this.#writes.set(tail, write)
    const messages = [{ tenant, channel, head: '', tail, ...(write.isDeletion && { ttlMs: 1 }) }]
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lossRate: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, minReplicas: 1 }),
      onEmitted: (incarnation, settled) => {
        if (settled.type !== 'published') return
        if (settled.outcome.ok) this.#onAcknowledged(incarnation, write, settled.outcome.ids[0] ?? '')
        else if (!settled.outcome.unknown) write.time = 0
      },
      onResult: () => {},
    })
  }

  #onAcknowledged(incarnation: Incarnation, write: Write, id: string): void {
    write.time = parsePosition(id).time
    if (incarnation.host.isObserver) return
    const all = [...(this.#held.get(incarnation.id) ?? []), write]
    for (const member of this.run.views.of(incarnation).members)
      this.#held.set(member, new Set([...(this.#held.get(member) ?? []), ...all]))
  }

  #poll(incarnation: Incarnation, channels: readonly string[], from: From, limit: number): Delivery {
    const poll: Subscribe = { type: 'subscribe', subscriber: {}, tenant, channels, from, limit, waitMs: 0 }
    const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
    if (effect?.type === 'deferred') return this.#poll(incarnation, channels, from, limit)
    // A node that is out of contact refuses a cursor from another history. The reader keeps that cursor.
    const isOutdated = effect?.type === 'refuse' && effect.code === 'not_ready' && this.run.views.mayHaveLostSince(0)
    if (isOutdated && typeof from === 'object' && 'cursor' in from) return { messages: [], cursor: from.cursor }
    return effect?.type === 'page' ? effect.delivery : fail(incarnation, `a poll receives ${JSON.stringify(effect)}`)
  }

  /** Reads one page. The reader may lose its connection within the page, and then resumes from the id of a message. */
  #readPage(incarnation: Incarnation, reader: Reader): 'gap' | 'more' | 'end' {
    const { prng } = this
    const { messages, cursor, gap, more } = this.#poll(incarnation, pattern, reader.from, prng.pick([1, 3, 1000]))
    if (gap) {
      reader.from = { last: 1 }
      reader.seen.clear()
      return 'gap'
    }
    const last = messages.length > 0 && prng.chance(0.3) ? prng.pick(messages) : undefined
    for (const { tail } of last ? messages.slice(0, messages.indexOf(last) + 1) : messages) {
      if (reader.seen.has(tail))
        fail(incarnation, `${tail} is delivered twice, now from ${JSON.stringify(reader.from)}`)
      reader.seen.add(tail)
    }
    reader.from = { cursor: last?.id ?? cursor }
    return more || last ? 'more' : 'end'
  }

  #readAtRandomNode(): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(logUniform(prng, 10, 200), () => this.#readAtRandomNode())
    const { incarnation, pausedUntilMs } = prng.pick(world.hosts)
    if (!incarnation || pausedUntilMs > world.nowMs) return
    world.input(incarnation, { type: 'tick' })
    if (!incarnation.alive || !incarnation.engine.ready) return
    this.#readPage(incarnation, prng.pick(this.#readers))
    if (prng.chance(0.05)) this.#snapshot(incarnation)
  }

  /**
   * Returns the values of a node, and checks that a paged read of the pattern returns the same values without a gap.
   */
  #snapshot(incarnation: Incarnation): readonly DeliveredMessage[] {
    const { messages } = this.#poll(incarnation, names, { last: 1 }, 1000)
    const reader: Reader = { from: { last: 1 }, seen: new Set() }
    for (let result = 'more'; result !== 'end'; result = this.#readPage(incarnation, reader))
      if (result === 'gap') fail(incarnation, 'a new subscriber receives a gap')
    const paged = [...reader.seen].join(' ')
    if (paged !== summary(messages))
      fail(incarnation, `the pages have ${paged}, but a single response has ${summary(messages)}`)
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
      this.#checkRetained(incarnation, write, values)
    for (const reader of this.#readers) this.#checkReader(incarnation, reader, values)
  }

  #writesSince(channel: string, time: number): Write[] {
    return [...this.#writes.values()].filter((write) => write.channel === channel && write.time >= time)
  }

  #checkRetained(incarnation: Incarnation, { channel, time }: Write, values: readonly DeliveredMessage[]): void {
    const value = values.find((each) => each.channel === channel)
    const written = value && Math.min(parsePosition(value.id).time, this.#writes.get(value.tail)?.time ?? 0)
    if (written !== undefined && written < time) fail(incarnation, `${value?.tail} has outlived a later write`)
    if (!value && !this.#writesSince(channel, time).some(({ isDeletion }) => isDeletion))
      fail(incarnation, `${channel} has lost its value`)
  }

  /** A reader may have skipped a value in favour of a later write that was lost with its node. */
  #checkReader(incarnation: Incarnation, reader: Reader, values: readonly DeliveredMessage[]): void {
    while (this.#readPage(incarnation, reader) !== 'end');
    for (const { channel, tail, id } of values)
      if (!reader.seen.has(tail) && this.#writesSince(channel, parsePosition(id).time).length === 1)
        fail(incarnation, `a subscriber has missed ${tail} without a gap`)
  }
}
