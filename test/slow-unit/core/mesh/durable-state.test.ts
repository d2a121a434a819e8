import { deepStrictEqual, ok } from 'node:assert'
import { test } from 'tap'
import { revocationLimits, toMessage } from '../../../../src/core/channels/revocations.js'
import { computeMajority } from '../../../../src/core/cluster/quorum.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { sliceValues } from '../../../../src/core/mesh/durable-state.js'
import * as scenarios from '../../../scenarios/state-file.js'
import { LastValueCluster } from '../../../scenarios/support/last-value-cluster.js'
import { playAll } from '../../../scenarios/support/play.js'
import { compare } from '../../../support/compare.js'
import { MemoryDisk } from '../../../support/memory-disk.js'
import { readSample } from '../../../support/recorded.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { fc } from '../../../support/seed.js'
import { message } from '../../../support/single-node.js'

const { awaitReady, fileOf, journalOf, startFrom, stoppedCluster } = scenarios
const hourMs = 3_600_000
const ban = { kind: 'ban', tenant: '*', user: 'eve', atMs: 1, untilMs: 2 ** 42 } as const

/** Starts a cluster of one. */
const startAlone: typeof startFrom = (cluster, name, file, options, aheadMs) =>
  startFrom(cluster, name, file, { quorum: 1, ...options }, aheadMs)

/** Starts a node that needs a second one. */
const startMember: typeof startFrom = (cluster, name, file, options, aheadMs) =>
  startFrom(cluster, name, file, { quorum: 2, ...options }, aheadMs)

/** Lets `a` lose its partner `b`, and join a cluster whose clock is two days ahead. */
const joinClusterAhead = (cluster: LastValueCluster): void => {
  const { net } = cluster
  net.kill(cluster.node('b'))
  const options = { ...cluster.options, founder: false }
  const [x, y] = [net.add('x', options, 48 * hourMs), net.add('y', options, 48 * hourMs)]
  net.link(x, y)
  net.until(() => x.engine.ready)
  net.link(x, cluster.node('a'))
  awaitReady(cluster)
  net.pass(1000)
}

/** Node x saves a value and dies. Two nodes start without a file and issue a cursor, and then b starts with x's file. */
const restoreLate = (cluster: LastValueCluster, value: NewMessage) => {
  cluster.publish('x', value)
  const file = fileOf(cluster.node('x'))
  cluster.net.kill(cluster.node('x'))
  const a = startMember(cluster, 'a', undefined)
  startMember(cluster, 'c', undefined)
  awaitReady(cluster)
  const { cursor } = cluster.page('a', 'now')
  startMember(cluster, 'b', file)
  return { a, cursor }
}

playAll(scenarios)

test('a deleted value and a lifted ban do not return, in whichever order the nodes start', (t) => {
  const cluster = new LastValueCluster('x')
  cluster.publish('x', message('v:1', 'deleted'), message('v:2', 'old'))
  cluster.publish('x', toMessage(ban))
  const stale = fileOf(cluster.node('x'))
  cluster.publish('x', message('v:1', 'gone', { ttlMs: 1 }), message('v:2', 'new'))
  cluster.publish('x', toMessage({ ...ban, untilMs: 0 }))
  const files = { s: stale, f: fileOf(cluster.node('x')), n: undefined }
  for (const order of ['sfn', 'snf', 'fsn', 'fns', 'nsf', 'nfs']) {
    for (const node of cluster.net.nodes.splice(0)) cluster.net.kill(node)
    for (const name of order) {
      startMember(cluster, name, files[name as keyof typeof files])
      if (cluster.net.nodes.length > 1) awaitReady(cluster)
    }
    cluster.net.pass(10)
    for (const { name, engine } of cluster.net.nodes)
      t.strictSame(
        [cluster.read(name), engine.revocations.find('eve', () => true, { issuedMs: 5 }, 5)],
        ['new', undefined],
        order,
      )
  }
  t.end()
})

test('a lift overrides the ban in a stale file for a year, and is then forgotten', (t) => {
  const cluster = new LastValueCluster('x')
  cluster.publish('x', toMessage(ban), toMessage({ ...ban, user: 'mallory' }))
  const stale = fileOf(cluster.node('x'))
  cluster.publish('x', toMessage({ ...ban, untilMs: 0 }))
  const current = fileOf(cluster.node('x'))
  /** Starts one node for each file after this time, and describes what the first node then holds. */
  const restartAfter = (ms: number, files: readonly Buffer[]): string[] => {
    for (const node of cluster.net.nodes.splice(0)) cluster.net.kill(node)
    for (const [i, file] of files.entries()) startFrom(cluster, `${i}`, file, { quorum: files.length }, ms)
    awaitReady(cluster)
    const held = [...cluster.node('0').engine.revocations.all()]
    return held.map(({ user, untilMs }) => `${user} ${untilMs === 0 ? 'lifted' : 'banned'}`).sort()
  }
  const { endedBanMs } = revocationLimits
  t.strictSame(restartAfter(endedBanMs - hourMs, [stale, current]), ['eve lifted', 'mallory banned'])
  t.strictSame(restartAfter(endedBanMs + hourMs, [current]), ['mallory banned'])
  t.strictSame(restartAfter(endedBanMs + hourMs, [stale]), ['eve banned', 'mallory banned'], 'it fails closed')
  t.end()
})

test("a value keeps its age in the file when the cluster's clock jumps", (t) => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['v:*=newest:1d'], retentionMs: 300_000 })
  const [{ net }, a, disk] = [cluster, cluster.node('a'), new MemoryDisk()]
  const journal = journalOf(a, disk)
  cluster.publish('a', message('v:1', 'old'))
  Array.from(journal.save())
  joinClusterAhead(cluster)
  cluster.publish('a', message('v:2', 'new'))
  Array.from(journal.save())
  for (const node of net.nodes) net.kill(node)
  startAlone(cluster, 'b', disk.content)
  awaitReady(cluster)
  t.equal(cluster.read('b'), 'old new')
  t.end()
})

test('a clock that is equally wrong before and after a stop does not change the age of a value', (t) => {
  for (const [aheadHours, stoppedHours, wanted] of [
    [48, 23, '1'],
    [48, 25, ''],
    [-48, 23, '1'],
  ] as const) {
    const cluster = new LastValueCluster('xy', { channelRetention: ['v:*=newest:1d'] })
    cluster.publish('x', message('v:1', 1))
    const wrong = startMember(cluster, 'a', undefined, {}, aheadHours * hourMs)
    awaitReady(cluster)
    const file = fileOf(wrong)
    for (const node of cluster.net.nodes) cluster.net.kill(node)
    startAlone(cluster, 'a', file, {}, (aheadHours + stoppedHours) * hourMs)
    awaitReady(cluster)
    t.equal(cluster.read('a'), wanted, `${aheadHours} hours ahead, and stopped for ${stoppedHours}`)
  }
  t.end()
})

test('a value that is restored late gives no gap on long-lived channels', (t) => {
  const cluster = new LastValueCluster('x', { channelRetention: ['v:*=newest:30d', 'user:*=9:1h'] })
  const { a, cursor } = restoreLate(cluster, message('v:1', 1))
  cluster.net.until(() => cluster.read('a') === '1')
  t.match(cluster.read('a', { cursor }), /^gap/)
  t.equal(a.deliveries.get(a.poll({ cursor }, ['user:1']))?.gap, undefined)
  t.end()
})

test('revocations do not use up the quota for last values', (t) => {
  const cluster = new LastValueCluster('x', { retentionBytes: 100_000 })
  cluster.publish('x', ...Array.from({ length: 100 }, (_, i) => toMessage({ ...ban, user: `${i}` })))
  t.doesNotThrow(() => cluster.publish('x', message('v:1', 1)))
  t.end()
})

test('a restored ban gives no subscriber a gap', (t) => {
  const cluster = new LastValueCluster('x')
  const { a, cursor } = restoreLate(cluster, toMessage(ban))
  cluster.net.until(() => a.engine.revocations.has(ban))
  t.equal(cluster.read('a', { cursor }), '')
  t.end()
})

test('a new value wins after the clock has gone back by a day', (t) => {
  for (const first of ['the founder', 'a joining node', 'a node without a file']) {
    const { cluster, net, file } = stoppedCluster(1)
    const quorum = first === 'a node without a file' ? 2 : 1
    if (quorum === 2) startMember(cluster, 'b', undefined, { founder: true }, -24 * hourMs)
    startFrom(cluster, 'a', file, { quorum, founder: first === 'the founder' }, -24 * hourMs)
    awaitReady(cluster)
    const { name } = net.nodes[1] ?? { name: '' }
    cluster.publish(name, message('v:0', 'new'))
    t.strictSame([cluster.read(name), net.nodes.flatMap(({ hangups }) => hangups)], ['new', []], first)
  }
  t.end()
})

test('a file is too old only if a deletion could have been forgotten since', (t) => {
  const { cluster, net, file } = stoppedCluster(1)
  const start = (age: string, hours: number): string => {
    const node = startAlone(cluster, 'a', file, { channelRetention: [`v:*=newest:${age}`] }, hours * hourMs)
    awaitReady(cluster)
    const found = `${cluster.read('a')} in ${node.status.counters['committed']} records`
    net.kill(node)
    return found
  }
  t.equal(start('30d', 29 * 24), '0 in 1 records')
  t.equal(start('30d', 31 * 24), ' in 0 records')
  t.equal(start('2h', 1), '0 in 1 records')
  t.throws(() => start('2h', 3), /older than the age that --channel-retention now gives to v:0.*delete the file/)
  t.end()
})

test('a file is restored beyond the quota, but not beyond the memory', (t) => {
  const { cluster, file } = stoppedCluster(100)
  t.throws(() => startAlone(cluster, 'a', file, { maxMemory: 50_000 }), /does not fit into memory: raise/)
  startAlone(cluster, 'a', file, { retentionBytes: 1000 })
  awaitReady(cluster)
  t.equal(cluster.read('a').split(' ').length, 100)
  t.end()
})

test('a file is not too old for a node with the ages of its writer, which skips the values beyond those ages', (t) => {
  const { cluster, net, file } = stoppedCluster(2)
  const reduced = { channelRetention: ['v:0=newest:2h', 'v:1=newest:30d'] }
  const writer = startAlone(cluster, 'a', file, reduced)
  awaitReady(cluster)
  const own = fileOf(writer)
  net.kill(writer)
  startAlone(cluster, 'a', own, reduced, 3 * hourMs)
  awaitReady(cluster)
  t.equal(cluster.read('a'), '1')
  t.end()
})

test("no value expires because the cluster's clock jumps during the last save", (t) => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['v:*=newest:1d'], retentionMs: 300_000 })
  const [{ net }, a, disk] = [cluster, cluster.node('a'), new MemoryDisk()]
  const journal = journalOf(a, disk)
  Array.from(journal.save())
  cluster.publish('a', message('v:1', 'old'))
  const operations = journal.save()
  operations.next()
  joinClusterAhead(cluster)
  Array.from(operations)
  for (const node of net.nodes) net.kill(node)
  startAlone(cluster, 'b', disk.content)
  awaitReady(cluster)
  t.equal(cluster.read('b'), 'old')
  t.end()
})

test('expired values do not count against the memory of a smaller node', (t) => {
  const cluster = new LastValueCluster('x', { channelRetention: ['v:0=newest:30d', 'v:*=newest:1s'] })
  const disk = new MemoryDisk()
  const journal = journalOf(cluster.node('x'), disk)
  cluster.publish('x', ...Array.from({ length: 100 }, (_, n) => message(`v:${n + 1}`, n)))
  Array.from(journal.save())
  cluster.net.pass(2000)
  cluster.publish('x', message('v:0', 'live'))
  Array.from(journal.save())
  cluster.net.kill(cluster.node('x'))
  startAlone(cluster, 'a', disk.content, { maxMemory: 50_000 })
  awaitReady(cluster)
  t.equal(cluster.read('a'), 'live')
  t.end()
})

/** Up to 30 values at each of several clusters of one. Bursts with the same `group` and `kind` replace each other's values. */
const burst = fc.record({
  kind: fc.constantFrom('long', 'long', 'medium', 'short', 'short', 'ban'),
  group: fc.nat(5),
  count: fc.integer({ min: 1, max: 30 }),
  bytes: fc.constantFrom(0, 600, 4000),
  isDeletion: fc.constantFrom(false, false, false, true),
  pauseMs: fc.constantFrom(0, 300, 1500),
})

const history = fc.record({
  sides: fc.constantFrom(1, 1, 2, 6),
  bursts: fc.array(burst, { maxLength: 16, size: 'max' }),
  slackBytes: fc.constantFrom(0, 2 ** 20),
  /** A negative duration means that the clock has gone back. */
  stoppedMs: fc.constantFrom(0, 1000, 2 * hourMs, 1000 * hourMs, -1000, -24 * hourMs),
})

/** The last values and bans of a node, each with its content and expiry. */
const valuesOf = ({ engine }: ScriptedNode) =>
  [...(engine.durable?.snapshot() ?? [])].flat().map(({ channel, tail, lastValue: { untilMs } }) => ({
    text: `${channel} ${tail}`,
    untilMs,
  }))

test('a node starts with any file that a node with its options has written, and restores all that is live', async (t) => {
  const channelRetention = ['long*=newest:30d', 'medium*=newest:1h', 'short*=newest:1s']
  const options = { channelRetention, maxMemory: 150_000, retentionMs: 200 }
  await fc.assert(
    fc.property(history, ({ sides, bursts, slackBytes, stoppedMs }) => {
      const net = new ScriptedNetwork()
      const nodes = [...'abcdef'.slice(0, sides)].flatMap((name) => net.start([name], options))
      const [writer] = nodes as [ScriptedNode]
      const disk = new MemoryDisk()
      const journal = journalOf(writer, disk, { slackBytes, maxSlices: 1, idleMs: 0 })
      for (const { kind, group, count, bytes, isDeletion, pauseMs } of bursts) {
        for (const node of nodes)
          for (let n = 0; n < count; n++) {
            const name = `${kind}.${node.name}.${group}.${n}`
            const value = message(name, `${net.ms}`.padEnd(bytes), isDeletion ? { ttlMs: 1 } : {})
            // The node refuses what exceeds its quotas.
            node.publish(kind === 'ban' ? toMessage({ ...ban, user: name, atMs: net.ms }) : value)
          }
        Array.from(journal.save())
        net.pass(pauseMs)
      }
      // The nodes become one cluster, which has the values of all.
      for (const node of nodes) net.step(node, { type: 'minimum', minimum: computeMajority(sides) })
      for (const node of nodes) net.link(writer, node)
      net.until(() => nodes.every(({ view, engine }) => view.length === sides && engine.ready))
      net.pass(10)
      Array.from(journal.save())
      const held = valuesOf(writer)
      for (const node of nodes) net.kill(node)

      const reader = net.add('r', { ...options, bootstrapMs: 10 }, stoppedMs)
      journalOf(reader, new MemoryDisk()).load(disk.content as Buffer)
      net.until(() => reader.engine.ready)
      const restored = new Set(valuesOf(reader).map(({ text }) => text))
      const nowMs = net.now.wall + Math.max(0, stoppedMs)
      const lost = held.filter(({ text, untilMs }) => untilMs > nowMs + 1 && !restored.has(text))
      deepStrictEqual(lost, [])
      ok(Number(reader.status.counters['committed']) <= held.length, 'it has loaded more than the writer held')
    }),
    { numRuns: 40 },
  )
  t.pass()
})

test('any damage is found, and the rest of an interrupted save is ignored', (t) => {
  const { cluster, file } = stoppedCluster(2)
  const journal = journalOf(startAlone(cluster, 'a', Buffer.concat([file, Buffer.from('rest')])), new MemoryDisk())
  const isRefused = (damaged: Buffer): boolean => {
    try {
      journal.load(damaged)
      return false
    } catch (error) {
      return /^is damaged.*move it away/.test((error as Error).message)
    }
  }
  const flipped = (at: number): Buffer => Buffer.from(file.map((byte, i) => (i === at ? byte ^ 1 : byte)))
  t.strictSame(
    [...file.keys()].filter((at) => !isRefused(flipped(at)) || !isRefused(file.subarray(0, at))),
    [],
  )
  awaitReady(cluster)
  t.equal(cluster.read('a'), '0 1')
  t.end()
})

test('saves are in slices, write only what has changed, and keep the file small', (t) => {
  const { cluster, net, file } = stoppedCluster(3 * sliceValues)
  const node = startAlone(cluster, 'a', file)
  const disk = new MemoryDisk(file)
  const journal = journalOf(node, disk, { slackBytes: 0, maxSlices: 1, idleMs: 500 })
  const save = (): number => {
    const before = disk.bytesWritten
    Array.from(journal.save())
    return disk.bytesWritten - before
  }
  t.equal(save(), 0, 'nothing is written before the file is restored')
  awaitReady(cluster)
  const slices = [...(node.engine.durable?.snapshot() ?? [])].map(({ length }) => length)
  t.strictSame(slices, [sliceValues, sliceValues, sliceValues])
  compare(t, save(), '<', 1.1 * file.length, 'the first save writes each value once')
  t.equal(save(), 0, 'an idle node writes nothing')
  net.pass(1000)
  t.equal(save(), 68, 'but for the time in the header')
  cluster.publish('a', message('v:1', 'new'))
  compare(t, save(), '<', 200, 'one change')
  let rewriting = 0
  for (let round = 0; round < 30; round++) {
    cluster.publish('a', message('v:1', `${round}${'.'.repeat(10_000)}`))
    save()
    rewriting += Number(journal.isRewriting)
    t.ok(disk.content?.includes(`"${round}...`), 'a change does not wait for the end of a rewrite')
  }
  compare(t, rewriting, '>', 0, 'the file was rewritten')
  compare(t, disk.content?.length ?? 0, '<', 200_000, 'old values are dropped')
  t.end()
})

test('large values are saved and restored one frame at a time', (t) => {
  const { cluster, net, file } = stoppedCluster(3, { maxPeerBatchBytes: 1 })
  const [a] = [startMember(cluster, 'a', file), startMember(cluster, 'b', undefined)]
  const counts = new Set<unknown>()
  net.until(() => counts.add(a.status.counters['committed']) && a.engine.ready)
  t.strictSame([...counts], [0, 1, 2, 3])
  t.equal([...(a.engine.durable?.snapshot() ?? [])].length, 3)
  t.end()
})

// The file shares its encoding of values with the frames between nodes. If this test fails after a change to those,
// keep a reader for this version of the file.
for (const version of [2, 3])
  test(`a file of version ${version} is restored with every field`, async (t) => {
    const cluster = new LastValueCluster('x')
    const path = `test/slow-unit/core/mesh/state-file-${version}.base64`
    const full = { head: '"a":1,', publisher: 'änn', attributes: ',"traceparent":"t"', ttlMs: 600_000 }
    cluster.publish('x', message('v:ü', 1, full))
    cluster.publish('x', toMessage(ban))
    const sample = await readSample(path, () => `${fileOf(cluster.node('x')).toString('base64')}\n`)
    const read = (name: string) => cluster.page(name, { last: 1 }).messages.map(({ id: _, ...rest }) => rest)
    const before = read('x')
    cluster.net.kill(cluster.node('x'))
    const { engine } = startAlone(cluster, 'a', Buffer.from(sample, 'base64'))
    awaitReady(cluster)
    t.strictSame(read('a'), before)
    t.equal(engine.channels[0]?.find('main', 'v:ü')?.value?.publisher, 'änn')
    t.ok(engine.revocations.has(ban))
  })

test('a node that has nothing to restore, or no quorum, appends nothing and is not woken for it', (t) => {
  for (const quorum of [1, 2]) {
    const { cluster, net, file } = stoppedCluster(5)
    const node = startFrom(cluster, 'a', file, { quorum })
    net.pass(30_000)
    t.equal(node.status.counters['committed'], quorum === 1 ? 5 : 0)
    const waitsMs = Array.from({ length: 10 }, () => {
      net.pass(7)
      return node.engine.wakeAt - node.now.ms
    })
    compare(t, Math.max(...waitsMs), '>', 10)
  }
  t.end()
})
