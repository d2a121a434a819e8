// A cluster in virtual time whose channels `v:*` have last values, and whose dead origins are soon forgotten.
import { patternName } from '../../../src/core/channels/names.js'
import { computeMajority } from '../../../src/core/cluster/quorum.js'
import { parseCursor } from '../../../src/core/log/cursor.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import type { CoreOptions } from '../../../src/core/options.js'
import type { Delivery, From } from '../../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../../support/scripted-network.js'
import { message, textsOf } from '../../support/single-node.js'

export class LastValueCluster {
  readonly net = new ScriptedNetwork()
  readonly options: Partial<CoreOptions>
  readonly #minimum: number

  constructor(names: string, options: Partial<CoreOptions> = {}) {
    this.options = { channelRetention: ['v:*=newest:30d'], retentionMs: 1000, maxObserverLagMs: 1500, ...options }
    this.#minimum = computeMajority(names.length)
    this.net.start([...names], this.options)
  }

  node(name: string): ScriptedNode {
    return this.net.nodes.findLast((node) => node.name === name) as ScriptedNode
  }

  publish(name: string, ...messages: NewMessage[]): void {
    const node = this.node(name)
    const publisher = node.publish(messages)
    this.net.until(() => node.outcomes.has(publisher))
    const outcome = node.outcomes.get(publisher)
    if (!outcome?.ok) throw new Error(outcome?.reason)
  }

  /** Replaces a node by a new one, which joins through `via` and then accepts a message. Returns the old node. */
  restart(name: string, via: string, options: Partial<CoreOptions> = {}): ScriptedNode {
    const { net } = this
    const old = this.node(name)
    net.kill(old)
    net.nodes.splice(net.nodes.indexOf(old), 1)
    const node = net.add(name, { ...this.options, ...options, quorum: this.#minimum, founder: false })
    for (const other of net.nodes) if (other.isSuspended) net.cut(node, other)
    net.link(node, this.node(via))
    net.until(() => node.engine.ready && node.view === this.node(via).view)
    this.publish(name, message('other', 0))
    return old
  }

  /** Waits until the cursors of this node no longer name the dead one. */
  forget(name: string, { id }: ScriptedNode): void {
    for (let i = 0; this.page(name, 'now').cursor.includes(id); i++) {
      if (i === 120) throw new Error('the dead origin is not forgotten')
      this.net.pass(500)
    }
    this.net.pass(10)
  }

  page(name: string, from: From, limit = 1000): Delivery {
    const node = this.node(name)
    const subscriber = node.poll(from, [patternName('v:*')], { limit })
    if (node.refusals.has(subscriber)) throw new Error(node.refusals.get(subscriber))
    return node.deliveries.get(subscriber) ?? this.page(name, from, limit)
  }

  /** Returns the values up to the end of the log. A gap appears as `gap`. */
  read(name: string, start: From = { last: 1 }, limit = 1): string {
    const all: unknown[] = []
    for (let from = start; ;) {
      const delivery = this.page(name, from, limit)
      all.push(...(delivery.gap ? ['gap'] : []), ...textsOf(delivery))
      if (!delivery.more) return all.join(' ')
      from = { cursor: delivery.cursor }
    }
  }
}

/**
 * Publishes `count` values, and restarts all three nodes `rounds` times, with a rest after each round. Returns whether
 * each node then has exactly those values, what a subscriber got meanwhile, and the most origins in any cursor or id.
 */
export const rollValues = (count: number, rounds: number, restMs: number, options: Partial<CoreOptions> = {}) => {
  const cluster = new LastValueCluster('abc', options)
  const numbers = Array.from({ length: count }, (_, n) => n)
  for (let n = 0; n < count; n += 100)
    cluster.publish('abc'.charAt(n % 3), ...numbers.slice(n, n + 100).map((each) => message(`v:${each}`, each)))
  cluster.net.pass(100)
  let { cursor } = cluster.page('a', 'now')
  let repeated = 0
  let origins = 0
  for (let round = 0; round < rounds; round++) {
    for (const [name = '', via = ''] of ['ab', 'bc', 'ca']) cluster.restart(name, via)
    cluster.net.pass(restMs)
    for (let isBehind = true; isBehind;) {
      const delivery = cluster.page('a', { cursor })
      repeated += delivery.messages.length
      cursor = delivery.cursor
      isBehind = delivery.more === true
    }
    const id = cluster.page('a', { last: 1 }, 1).messages[0]?.id ?? ''
    for (const part of [cursor, ...id.split('..')])
      origins = Math.max(origins, parseCursor(part, 999)?.origins.length ?? 999)
  }
  const complete = [...'abc'].map((name) => cluster.read(name, { last: 1 }, 1000) === numbers.join(' '))
  return { complete, repeated, origins, broken: cluster.net.nodes.flatMap(({ engine }) => engine.audit()) }
}
