import { Engine } from '../../../../src/core/engine.js'
import type { Now } from '../../../../src/core/log/hybrid-logical-clock.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { MeshLog } from '../../../../src/core/mesh/mesh-log.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import type { Delivery, Effect, Input, Outcome } from '../../../../src/core/step.js'
import { Mesh, type MeshOptions } from '../../../../src/server/cluster/mesh/mesh.js'
import { computeMinimum } from '../../../../src/server/cluster/mesh/minimum.js'
import type { ClusterTransportOptions } from '../../../../src/server/cluster/transport.js'
import { limitsFor } from '../../../../src/server/config/limits.js'
import type { Options } from '../../../../src/server/config/options.js'
import { readSecrets } from '../../../../src/server/config/secrets.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { meshOptionsFor } from '../../../../src/server/node/create-node.js'
import { NodeRuntime } from '../../../../src/server/node/node.js'
import { clock, random } from '../../../../src/server/runtime/clock.js'
import { withDefaults } from '../../../support/limits.js'

/** One in this many results is wrong. Faults that few subscribers notice are more frequent. */
const every = 15
const often = 4

/** A subscriber that misses the last messages waits this long. */
const isLast = ({ tail }: Pick<NewMessage, 'tail'>): boolean => tail.toString().includes('"last of')

/** An engine that does one thing wrong now and then, like a bug. */
abstract class Faulty extends Engine {
  #count = 0

  override step(input: Input, now: Now): readonly Effect[] {
    return super.step(input, now).map((effect) => this.spoil(effect))
  }

  /** True if the next fault is due. */
  protected isDue(each = every): boolean {
    return ++this.#count % each === 0
  }

  protected spoil(effect: Effect): Effect {
    if ((effect.type !== 'page' && effect.type !== 'push') || effect.delivery.messages.length === 0) return effect
    return { ...effect, delivery: this.answer(effect.delivery) }
  }

  protected answer(delivery: Delivery): Delivery {
    return delivery
  }
}

/** Leaves a message out of an answer, without a gap. */
class Skipping extends Faulty {
  protected override answer(delivery: Delivery): Delivery {
    return delivery.messages.some(isLast) || !this.isDue()
      ? delivery
      : { ...delivery, messages: delivery.messages.slice(1) }
  }
}

/** Delivers a message twice. */
class Doubling extends Faulty {
  protected override answer(delivery: Delivery): Delivery {
    return this.isDue() ? { ...delivery, messages: [...delivery.messages.slice(0, 1), ...delivery.messages] } : delivery
  }
}

/** Swaps two messages. Few answers have two, so it does this more often. */
class Swapping extends Faulty {
  protected override answer(delivery: Delivery): Delivery {
    const [first, second, ...rest] = delivery.messages
    return first && second ? { ...delivery, messages: [second, first, ...rest] } : delivery
  }
}

/** Changes the bytes of a message. */
class Altering extends Faulty {
  protected override answer(delivery: Delivery): Delivery {
    const [first, ...rest] = delivery.messages
    return first && this.isDue()
      ? { ...delivery, messages: [{ ...first, tail: first.tail.replace('"pad"', '"pat"') }, ...rest] }
      : delivery
  }
}

const spoilOutcome = (effect: Effect, spoil: (outcome: Outcome) => Outcome): Effect =>
  effect.type === 'published' && effect.outcome.ok ? { ...effect, outcome: spoil(effect.outcome) } : effect

/** Accepts a message and reports an error. */
class Denying extends Faulty {
  protected override spoil(effect: Effect): Effect {
    const refusal = { ok: false, code: 'overloaded', reason: 'planted', unknown: false } as const
    return spoilOutcome(effect, (outcome) => (this.isDue(often) ? refusal : outcome))
  }
}

/** Drops a message and reports success. */
class Swallowing extends Faulty {
  override step(input: Input, now: Now): readonly Effect[] {
    if (input.type !== 'publish' || input.messages.some(isLast) || !this.isDue()) return super.step(input, now)
    const ids = input.messages.map((_, i) => `swallowed-${now.ms}-${i}`)
    const outcome = { ok: true, ids, replicas: 1, duplicates: ids.map(() => false) } as const
    return [{ type: 'published', publisher: input.publisher, outcome }]
  }
}

/** Hides that a key was a duplicate. */
class Forgetting extends Faulty {
  protected override spoil(effect: Effect): Effect {
    return spoilOutcome(effect, (outcome) =>
      outcome.ok ? { ...outcome, duplicates: outcome.ids.map(() => false) } : outcome,
    )
  }
}

/** Acknowledges a message with an id that its subscribers do not get. */
class Renaming extends Faulty {
  protected override spoil(effect: Effect): Effect {
    return spoilOutcome(effect, (outcome) =>
      outcome.ok && this.isDue() ? { ...outcome, ids: outcome.ids.map((id) => `${id}x`) } : outcome,
    )
  }
}

const faulty = {
  skipping: Skipping,
  doubling: Doubling,
  swapping: Swapping,
  altering: Altering,
  denying: Denying,
  swallowing: Swallowing,
  forgetting: Forgetting,
  renaming: Renaming,
} as const
export type Planted = keyof typeof faulty

class PlantedMesh extends Mesh {
  readonly #Engine: typeof Engine
  readonly #quorum: number

  constructor(name: Planted, options: MeshOptions, parts: ClusterTransportOptions) {
    super(options, parts)
    this.#Engine = faulty[name] ?? Engine
    // No planted node has its own address in `join`.
    this.#quorum = computeMinimum(options, () => false)
  }

  override createEngine(options: CoreOptions): Engine {
    return new this.#Engine({ options: { ...options, quorum: this.#quorum }, random, now: clock.now(), Log: MeshLog })
  }
}

/** Like `startNode`, with a fault. */
export const plantedNode = async (name: Planted, given: Partial<Options>): Promise<NodeRuntime> => {
  const options = resolveOptions(given)
  const limits = limitsFor(options, withDefaults())
  const node = new NodeRuntime({
    options,
    limits,
    secrets: await readSecrets(options),
    createTransport: (parts) => new PlantedMesh(name, meshOptionsFor(options, limits), parts),
  })
  await node.start()
  return node
}
