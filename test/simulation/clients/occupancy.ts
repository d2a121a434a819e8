// A workload of users who connect to random nodes and disconnect again. After the faults have ended, every node must
// know exactly who is online.

import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { Violation } from '../checkers/violation.js'
import type { Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'

const users = Array.from({ length: 12 }, (_, i) => `u${i}`)

export class Occupants {
  readonly #connections = new Set<{ readonly user: string; readonly at: Incarnation; leave(): void }>()

  constructor(
    private readonly world: World,
    private readonly prng: Prng,
    private readonly untilMs: number,
  ) {
    this.#act()
  }

  #act(): void {
    const { world, prng } = this
    if (world.nowMs > this.untilMs) return
    world.schedule.after(logUniform(prng, 10, 1000), () => this.#act())
    for (const each of this.#connections) if (prng.chance(0.1) && this.#connections.delete(each)) each.leave()
    const ready = world.incarnations.filter(({ engine }) => engine.ready)
    if (ready.length === 0) return
    const [user, at] = [prng.pick(users), prng.pick(ready)]
    const names = at.engine.occupancy?.enter('d', [], user) ?? []
    this.#connections.add({ user, at, leave: () => at.engine.occupancy?.leave(names, prng.chance(0.5)) })
  }

  /** Called one presence timeout after the cluster has recovered. */
  finish(): void {
    const { incarnations } = this.world
    const open = [...this.#connections].filter(({ at }) => incarnations.includes(at))
    const expected = `${users.map((name) => open.filter(({ user }) => user === name).length)} true`
    for (const incarnation of incarnations) {
      const [{ engine, host }, now] = [incarnation, incarnation.now(this.world.nowMs)]
      const table = engine.occupancy?.table
      const found = `${users.map((name) => table?.count('users:d', name))} ${table?.isCertain(now.ms)}`
      if (found !== expected) throw new Violation('wrong occupancy', `${host.name} has ${found} instead of ${expected}`)
    }
  }
}
