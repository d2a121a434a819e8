// What the failure detector concludes from links and heartbeats. Node 0 is the one that detects.
import { test } from 'tap'
import { FailureDetector, slownessLimits } from '../../../../src/core/cluster/failure-detector.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import type { MemberState } from '../../../../src/core/peer-messages.js'
import { missing } from '../../../../src/shared/missing.js'
import { nodeId } from '../../../support/single-node.js'

const { suspectTimeoutMs, deadNodeTimeoutMs } = coreDefaults

const namesOf = (peers: Iterable<{ state: MemberState }>): string => [...peers].map(({ state }) => state.name).join('')

const start = (linked: readonly number[] = [], options: Partial<CoreOptions> = {}) => {
  const detector = new FailureDetector(nodeId(0), { ...coreDefaults, ...options })
  for (const n of linked) detector.setLink(nodeId(n), true, 0)
  let counter = 0
  /** Delivers a new state of node `n`, which receivesFrom these nodes. */
  const learn = (n: number, receivesFrom: readonly number[] = [], more: Partial<MemberState> = {}, ms = 0) => {
    const state = {
      id: nodeId(n),
      name: `${n}`,
      counter: ++counter,
      ready: true,
      leaving: false,
      receivesFrom: receivesFrom.map(nodeId),
      ...more,
    }
    return detector.learn({ type: 'heartbeat', states: [state as MemberState] }, ms)
  }
  const peer = (n: number) => detector.get(nodeId(n)) ?? missing()
  const refuseTwice = (n: number): void => {
    for (let i = 0; i < 2; i++) detector.onConnectionRefused(nodeId(n))
  }
  return { detector, learn, peer, refuseTwice }
}

test('a node that refuses connections is dead once no linked neighbour can reach it', (t) => {
  const { detector, learn, refuseTwice } = start([1])
  learn(1, [0, 2])
  learn(2, [1])
  refuseTwice(2)
  t.equal(namesOf(detector.listAlive(0)), '12')
  detector.setLink(nodeId(1), false, 0)
  t.equal(namesOf(detector.listAlive(0)), '1')
  t.strictSame(detector.links, [])
  detector.setLink(nodeId(1), true, 0)
  learn(1, [0])
  t.equal(namesOf(detector.listAlive(0)), '1')
  detector.setLink(nodeId(2), false, 0)
  t.equal(namesOf(detector.listAlive(0)), '1')
  detector.setLink(nodeId(2), true, 0)
  t.equal(namesOf(detector.listAlive(0)), '12')
  t.end()
})

test('a route needs each of its links in both directions', (t) => {
  const reach = (first: readonly number[], second: readonly number[]): string => {
    const { detector, learn } = start([1])
    learn(1, first)
    learn(2, second)
    return namesOf(detector.reachable(0))
  }
  t.equal(reach([0, 2], [1]), '12')
  t.equal(reach([0], [0, 1]), '1')
  t.equal(reach([0, 2], []), '1')
  t.equal(reach([2], [1]), '')
  t.end()
})

test('two peers are connected if they reach each other, directly or through one live node', (t) => {
  const isConnected = (receivesFrom: readonly number[][], ms = 0): boolean => {
    const { detector, learn, peer } = start([1, 2])
    for (const [i, each] of receivesFrom.entries()) learn(i + 1, each)
    return detector.areConnected(peer(1), peer(2), ms)
  }
  for (const receivesFrom of [
    [[2], [1]],
    [[0], [0]],
    [[3], [3], [1, 2]],
  ]) {
    t.equal(isConnected(receivesFrom), true)
    for (const [i, each] of receivesFrom.entries())
      for (const k of each.keys()) t.equal(isConnected(receivesFrom.with(i, each.toSpliced(k, 1))), false)
  }
  t.equal(isConnected([[3], [3], [1, 2]], suspectTimeoutMs), false)
  t.end()
})

test('frames for a quiet link go through a neighbour that is not quiet, until the link works again', (t) => {
  const { detector, learn, peer } = start([1, 2, 3])
  for (const n of [1, 2, 3]) learn(n, [0, 1, 2, 3].toSpliced(n, 1))
  const ms = suspectTimeoutMs - 1
  const routeOf = (n: number) => detector.chooseRelay(peer(n), ms)?.state.name
  t.equal(routeOf(1), undefined)
  detector.recordReceipt(nodeId(3), ms)
  t.equal(routeOf(1), '3')
  t.strictSame(
    [1, 2].map(() => detector.drainRerouted([nodeId(1)], ms)),
    [[nodeId(1)], []],
  )
  detector.recordReceipt(nodeId(1), ms)
  detector.recordRoute(nodeId(1), false, ms)
  t.equal(routeOf(1), undefined, 'a detour that only answers our own is not copied')
  detector.recordRoute(nodeId(3), false, ms)
  t.equal(routeOf(3), '1')
  detector.recordRoute(nodeId(3), true, ms)
  t.equal(routeOf(3), undefined)
  t.end()
})

test('a link is broken if any live node receives nothing from another', (t) => {
  const { detector, learn } = start([1, 2])
  learn(1, [0, 2])
  learn(2, [0])
  t.equal(detector.hasBrokenLinks(0), true)
  learn(2, [0, 1])
  t.equal(detector.hasBrokenLinks(0), false)
  detector.setLink(nodeId(2), false, 0)
  t.equal(detector.hasBrokenLinks(0), true)
  t.end()
})

test('of two nodes with one name, a live one wins, then a ready one, then the newer one', (t) => {
  const { learn, peer } = start()
  const name = 'twin'
  t.strictSame(learn(1, [], { name }), { fresh: [peer(1)], replaced: [] })
  t.strictSame(learn(2, [], { name, ready: false }), { fresh: [], replaced: [] })
  t.strictSame(learn(2, [], { name }), { fresh: [peer(2)], replaced: [peer(1)] })
  t.strictSame(learn(1, [], { name, ready: false }, suspectTimeoutMs), { fresh: [peer(1)], replaced: [peer(2)] })
  t.strictSame(learn(3, [], {}, 2 * suspectTimeoutMs), { fresh: [peer(3)], replaced: [] }, 'the dead keep their names')
  t.end()
})

test('a full table drops only an unlinked node that is replaced or has long been silent', (t) => {
  const { detector, learn } = start([1], { maxMembers: 4 })
  for (const n of [1, 2, 3]) learn(n)
  learn(4, [], { name: '3' })
  for (const n of [5, 6]) learn(n)
  t.equal(namesOf(detector.all()), '1235')
  learn(6, [], {}, 60_000)
  t.equal(namesOf(detector.all()), '1356')
  t.end()
})

test('gossip leaves out nodes that are replaced, removed or have long been silent', (t) => {
  const { detector, learn, refuseTwice } = start()
  const ms = 3 * suspectTimeoutMs
  learn(1)
  for (const n of [2, 3]) learn(n, [], {}, ms)
  learn(4, [], { name: '3' }, ms)
  refuseTwice(2)
  detector.remove([2, 4, 9].map(nodeId), ms)
  t.strictSame(
    detector.gossip(ms).map(({ id }) => id),
    [nodeId(4)],
  )
  t.strictSame(
    [1, 2, 4, 8, 9].filter((n) => detector.isDead(nodeId(n), ms)),
    [2, 9],
  )
  t.end()
})

test('a node outside the view may be running, unless it has restarted, left, refused or timed out', (t) => {
  const { detector, learn, refuseTwice } = start()
  const view = [0, 2].map(nodeId)
  for (const n of [1, 2]) learn(n, [], { name: 'restarted' })
  learn(3, [], { leaving: true })
  learn(4)
  refuseTwice(4)
  t.equal(detector.mayLiveOutside(view, 0), false)
  learn(5, [], { ready: false })
  t.equal(detector.mayLiveOutside(view, deadNodeTimeoutMs - 1), true)
  t.equal(detector.mayLiveOutside(view, deadNodeTimeoutMs), false)
  t.end()
})

test('a pause of this node restarts the timeouts only of the peers that were alive', (t) => {
  const { detector, learn, peer } = start([1])
  for (const n of [1, 2, 3]) learn(n, [0], { leaving: n === 3 })
  peer(2).reported = 'lost'
  detector.resetTimers(9000)
  t.strictSame(
    [1, 2, 3].map((n) => 9000 - peer(n).aliveMs),
    [0, 9000, 9000],
  )
  t.equal(namesOf(detector.reachable(9000)), '1')
  t.end()
})

for (const fault of ['exclude', 'onRejection'] as const)
  test(`a node is kept out twice as long each time, up to a limit: ${fault}`, (t) => {
    const { learn, peer } = start()
    learn(1)
    for (const ms of [1000, 2000, 3000]) {
      peer(1)[fault](0, 1000, 3000)
      t.strictSame(
        [ms - 1, ms].map((each) => peer(1).mayJoin(each)),
        [false, true],
      )
    }
    t.end()
  })

test('a node whose own checks are late waits longer for its peers, until it has recovered', (t) => {
  const { detector, learn, peer } = start([1, 2])
  learn(1, [0])
  learn(2, [0])
  peer(2).reported = 'lost'
  const check = (nowMs: number): number => {
    detector.recordCheck(nowMs)
    return detector.suspectMs - suspectTimeoutMs
  }
  t.strictSame([500, 750, 1000].map(check), [0, 0, 0])
  t.strictSame([1900, 2000].map(check), [0, 0], 'one delay does not count')
  const extensionMs = 100 * slownessLimits.factor
  t.strictSame([2900, 3250, 3350].map(check), [0, extensionMs, extensionMs - 100])
  check(4000)
  t.equal(check(5000), 400 * slownessLimits.factor)
  t.equal(namesOf(detector.listAlive(5000)), '1', 'a peer that has failed does not return')
  t.strictSame(detector.listReceivedFrom(5000), [nodeId(1)])
  t.equal(check(7000), slownessLimits.maxTimeouts * suspectTimeoutMs)

  for (let nowMs = 7100; nowMs < 13_000; nowMs += 100) check(nowMs)
  t.equal(check(13_000), 0)
  t.end()
})
