// Compares what the core charges for each kind of object with the memory that the object really takes.
import { randomUUID } from 'node:crypto'
import { type Test, test } from 'tap'
import { toMessage } from '../../../../src/core/channels/revocations.js'
import { recordOverhead } from '../../../../src/core/log/block.js'
import { accountCost } from '../../../../src/core/memory/dedup-quota.js'
import { costs } from '../../../../src/core/memory/usage.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import { createDedupKey } from '../../../../src/server/protocols/publishing.js'
import { compare } from '../../../support/compare.js'
import { heapUsed } from '../../../support/fuzz.js'
import { ScriptedNetwork } from '../../../support/scripted-network.js'
import { message, nodeId, SingleNode } from '../../../support/single-node.js'

/** A charge must be at least the measured memory, and at most this many times as much. */
const maxMargin = 1.6
const count = 30_000
/** Keeps all nodes alive, so that none is collected during a measurement. */
const measured: unknown[] = []

/**
 * Returns the bytes that `add` takes for each object: on the heap, and with the typed arrays. Payloads are in neither.
 */
const measure = (add: (n: number) => void, calls = count, objectsPerCall = 1) => {
  const read = () => {
    // Buffers are freed only by the second collection.
    heapUsed()
    const heap = heapUsed()
    return { heap, all: heap + process.memoryUsage().arrayBuffers }
  }
  measured.push(add)
  // The first round compiles the code.
  for (let n = 0; n < calls; n++) add(n)
  const before = read()
  for (let n = calls; n < 2 * calls; n++) add(n)
  const after = read()
  const objects = calls * objectsPerCall
  return { heap: Math.round((after.heap - before.heap) / objects), all: Math.round((after.all - before.all) / objects) }
}

const measureAlone = (
  add: (node: SingleNode, n: number) => void,
  options: Partial<CoreOptions> = {},
  calls = count,
) => {
  const node = new SingleNode(options)
  return measure((n) => {
    add(node, n)
    node.effects = []
  }, calls)
}

const check = (t: Test, name: string, bytes: number, charge: number): void => {
  t.comment(`${name}: ${bytes} of ${charge} bytes`)
  compare(t, charge, '>=', bytes, `${name} is charged enough`)
  compare(t, charge, '<=', bytes * maxMargin, `${name} is not charged too much`)
}

test('a message, if three nodes publish in turn', (t) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], { retentionCount: 1e6 })
  const publish = (number: number): void => {
    for (const [i, node] of nodes.entries()) {
      const dedupKey = { ...createDedupKey({ user: '' }, `producer ${i}`), ackedBelow: number }
      node.publish({ ...message('c', 'x'), dedupKey, number })
    }
    if (number % 50 < 49) return
    net.until(() => nodes.every(({ outcomes }) => outcomes.size === 50))
    for (const { outcomes } of nodes) outcomes.clear()
  }
  const { heap, all } = measure(publish, count / 3, 9)
  check(t, 'its heap', heap, costs.message)
  check(t, 'all its metadata', all, recordOverhead)
  t.end()
})

test("a message keeps no copy of its publisher's name when memory fills", (t) => {
  const publish = (node: SingleNode, n: number) =>
    node.publish(message('c', 'x', { publisher: Buffer.alloc(64, `${n % 2}`).toString() }))
  // V8 compiles and discards code in the background, which moves the heap's size by up to 200 kB between two readings.
  // With `count` messages, that would be 6 of a message's 36 bytes. `maxMemory` is scaled too, so that it fills as far.
  const scale = 8
  const { heap } = measureAlone(publish, { retentionCount: 1e6, maxMemory: scale * 2 ** 25 }, scale * count)
  check(t, 'its heap', heap, costs.message)
  t.end()
})

test('a channel that has evicted a message', (t) => {
  const { heap } = measureAlone((node, n) => node.publish([message(`c${n}`, 1), message(`c${n}`, 2)]), {
    retentionCount: 1,
  })
  check(t, 'a channel', heap - costs.message, costs.channel)
  t.end()
})

test('dedup keys whose messages are evicted', (t) => {
  const measureKey = (userOf: () => string, digest?: number) => {
    const ackedBelow = digest === undefined ? 0 : undefined
    const publish = (node: SingleNode): void => {
      const dedupKey = { ...createDedupKey({ user: userOf() }, randomUUID(), digest), ackedBelow }
      node.publish({ ...message('a', 'x'), dedupKey, number: 0 })
    }
    return measureAlone(publish, { retentionCount: 1 })
  }
  const key = measureKey(() => '', 1)
  check(t, 'a key', key.all, costs.key)
  check(t, 'its heap', key.heap, costs.keyHeap)
  check(t, 'a producer', measureKey(() => '').all, costs.key)
  check(t, 'a producer with its own user', measureKey(randomUUID).all, costs.key * (1 + accountCost))
  t.end()
})

test('a removal, also as a copy and with long names', (t) => {
  const untilMs = 9e12
  const create = (target: string) => {
    const caller = Buffer.alloc(43, 'c').toString()
    return toMessage({ kind: 'tokens', tenant: 'main', user: randomUUID(), target, atMs: Date.now(), untilMs, caller })
  }
  const addNew = (node: SingleNode): void => {
    node.publish(create(`doc:${randomUUID()}`))
  }
  const addCopy = (node: SingleNode, n: number): void => {
    const original = { seq: n + 1, time: n + 1, origin: { id: nodeId(9) } }
    node.publish({ ...create('x'.repeat(200)), lastValue: { untilMs, original } })
  }
  for (const add of [addNew, addCopy]) {
    const { heap } = measureAlone((node, n) => {
      add(node, n)
      // A running node empties these sets right away.
      node.engine.revocations.changed.clear()
      node.engine.revocations.leaving.clear()
    })
    t.comment(`${add.name}: ${heap} of ${costs.revocation} bytes`)
    compare(t, heap, '<=', costs.revocation)
  }
  t.end()
})

test('a subscription', (t) => {
  const names = Array.from({ length: 1000 }, (_, n) => `shared ${n}`)
  const { heap } = measureAlone((node) => node.poll('now', [...names], { waitMs: 1e6 }), {}, 500)
  check(t, 'a subscription', heap / names.length, costs.subscription)
  t.end()
})
