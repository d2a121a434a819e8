// A workload for nodes that are short of memory: one publisher floods a tenant, and a second one publishes a few
// messages to the same tenant.

import { patternName } from '../../../src/core/channels/names.js'
import type { From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { parsePosition } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'

const tenant = 'crowded'
/** The light publisher stops after this many messages, so that it is never the heaviest. */
const maxLight = 8

/** An acknowledged message. */
interface Sent {
  readonly channel: string
  readonly publisher: string
  readonly tail: string
  readonly sentMs: number
  readonly id: string
}

interface RunContext {
  readonly world: World
  readonly publishing: boolean
  readonly facts: { mayHaveLostSince(ms: number): boolean }
}

const covers = (cursor: string, id: string): boolean => {
  const { vector } = parsePosition(cursor)
  return [...parsePosition(id).vector].every(([origin, seq]) => (vector.get(origin) ?? 0) >= seq)
}

/**
 * Publishes, and reads from old cursors at any node. The light publisher must lose nothing (`unfair eviction`). The
 * flood must lose nothing without a gap (`unreported eviction`), even after its channels have been removed.
 */
export class Crowding {
  readonly #sent: Sent[] = []
  readonly #cursors: { readonly cursor: string; readonly atMs: number }[] = []
  #count = 0

  constructor(
    private readonly run: RunContext,
    private readonly prng: Prng,
  ) {
    this.#publish()
    this.#check()
  }

  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(logUniform(prng, 5, 40), () => this.#publish())
    const number = ++this.#count
    const isLight = number % 25 === 0 && number <= 25 * maxLight
    const channel = isLight || prng.chance(0.2) ? 'chat' : `${prng.pick(['job', 'run'])}.${number}`
    const sent = { channel, publisher: isLight ? 'light' : 'flood', tail: `"n":${number}}` }
    const messages = [{ tenant, head: '', ...sent }]
    const sentMs = run.world.nowMs
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lossRate: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, minReplicas: 1 }),
      onEmitted: (_, settled) => {
        if (settled.type === 'published' && settled.outcome.ok)
          this.#sent.push({ ...sent, sentMs, id: settled.outcome.ids[0] as string })
      },
      onResult: () => {},
    })
  }

  #check(): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(logUniform(prng, 20, 200), () => this.#check())
    const { incarnation, pausedUntilMs } = prng.pick(world.hosts)
    if (incarnation && pausedUntilMs <= world.nowMs) world.input(incarnation, { type: 'tick' })
    if (!incarnation?.alive || !incarnation.engine.ready || pausedUntilMs > world.nowMs) return
    const tip = this.#read(incarnation, 'chat', 'now')
    if (!tip) return
    this.#cursors.push({ cursor: tip.cursor, atMs: world.nowMs })
    const start = prng.pick(this.#cursors)
    const owed = this.#sent.filter(({ sentMs, id }) => sentMs > start.atMs && covers(tip.cursor, id))
    if (owed.length === 0) return
    const { channel } = prng.pick(owed)
    const read = this.#read(incarnation, prng.chance(0.3) ? patternName(`${channel}*`) : channel, start)
    for (const { tail, publisher, sentMs } of owed.filter((each) => each.channel === channel)) {
      if (!read || read.tails.has(tail)) continue
      if (!read.hasGap)
        throw new Violation(
          'unreported eviction',
          `${incarnation.host.name} has lost ${tail} of ${channel} without a gap`,
        )
      if (publisher === 'light' && !this.run.facts.mayHaveLostSince(sentMs))
        throw new Violation('unfair eviction', `${incarnation.host.name} has evicted ${tail} of the light publisher`)
    }
  }

  /** Reads up to the present. Returns undefined if the node has no capacity for a pattern. */
  #read(
    incarnation: Incarnation,
    channel: string,
    start: From,
  ): { tails: Set<string>; hasGap: boolean; cursor: string } | undefined {
    const tails = new Set<string>()
    let hasGap = false
    for (let from = start; ;) {
      const poll: Subscribe = {
        type: 'subscribe',
        subscriber: {},
        tenant,
        channels: [channel],
        from,
        limit: 20,
        waitMs: 0,
      }
      const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
      if (effect?.type === 'deferred') continue
      if (effect?.type !== 'page') return undefined
      const { messages, gap, more, cursor } = effect.delivery
      for (const { tail } of messages) tails.add(tail)
      hasGap ||= gap !== undefined
      if (!more) return { tails, hasGap, cursor }
      from = { cursor }
    }
  }
}
