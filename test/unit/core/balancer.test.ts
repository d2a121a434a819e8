import { test } from 'tap'
import { Balancer, balancerLimits, type Load, MixedBalancer, measureSkew } from '../../../src/core/balancer.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { compare } from '../../support/compare.js'

interface Client {
  moves: number
  readonly home: number
}

/** Returns the node to which a proxy sends a client. */
type Route = (client: Client, crowd: Crowd) => number

const roundRobin = (): Route => {
  let next = 0
  return (_, { nodes }) => next++ % nodes.length
}
const leastConnections: Route = (_, { counts }) => counts.indexOf(Math.min(...counts))
const sticky: Route = ({ home }) => home

/** Nodes behind a proxy. A client takes two seconds to reconnect, and the counts of other nodes are two seconds old. */
class Crowd {
  readonly nodes: Client[][]
  readonly clients: readonly Client[]
  readonly #balancers: readonly Balancer[]
  readonly #away: Client[][] = [[], []]
  readonly #reported: (readonly number[])[]
  #second = 0

  constructor(
    counts: readonly number[],
    public route: Route,
    readonly weights = counts.map(() => 1),
    readonly capacities: readonly number[] = [],
  ) {
    this.nodes = counts.map((length, home) => Array.from({ length }, () => ({ moves: 0, home })))
    this.clients = this.nodes.flat()
    this.#balancers = counts.map(() => new Balancer())
    this.#reported = [counts, counts]
  }

  get counts(): number[] {
    return this.nodes.map(({ length }) => length)
  }

  get skew(): number {
    return measureSkew(this.#loadsOf(this.counts))
  }

  #loadsOf(counts: readonly number[]): Load[] {
    return counts.map((subscribers, i) => ({
      id: `${i}`,
      subscribers,
      weight: this.weights[i] ?? 1,
      capacity: (this.capacities[i] ?? 1e6) - subscribers,
    }))
  }

  /** Returns the number of moves. `noise` is added to each count that a node reports. */
  run(seconds: number, noise = () => 0): number {
    let moves = 0
    for (const end = this.#second + seconds; this.#second < end; this.#second++) {
      for (const client of this.#away.shift() ?? []) this.nodes[this.route(client, this)]?.push(client)
      const counts = this.counts.map((count) => Math.max(0, count + noise()))
      const old = this.#reported.shift() ?? []
      this.#reported.push(counts)
      const moved = this.nodes.flatMap((node, i) => {
        const loads = this.#loadsOf(old.with(i, counts[i] ?? 0))
        return node.splice(0, this.#balancers[i]?.check(loads[i] as Load, loads, this.#second * 1000))
      })
      for (const client of moved) client.moves++
      this.#away.push(moved)
      moves += moved.length
    }
    return moves
  }
}

const uneven = [
  [1890, 1110, 0],
  [1000, 1000, 1000, 0],
  [3000, 0, 0],
  [40, 0],
]

test('the load evens out within a minute, and then stays where it is', (t) => {
  for (const counts of uneven)
    for (const [name, route] of Object.entries({ roundRobin: roundRobin(), leastConnections })) {
      const crowd = new Crowd(counts, route)
      crowd.run(55)
      t.ok(crowd.skew <= 0.15, `${name}: ${counts} becomes ${crowd.counts}`)
      crowd.run(30)
      compare(t, Math.max(...crowd.clients.map(({ moves }) => moves)), '<=', 3, 'nobody moves more than three times')
      t.equal(crowd.run(300), 0)
    }
  t.end()
})

test("a node's share follows its weight", (t) => {
  const crowd = new Crowd([1500, 1500], roundRobin(), [4, 1])
  crowd.run(90)
  t.ok(Math.abs((crowd.counts[1] ?? 0) - 600) <= 60, `${crowd.counts}`)
  t.end()
})

test('an even load, and a difference of a few clients, moves nobody', (t) => {
  for (const counts of [[1080, 960, 960], [5, 0, 1], [0, 0], [7]]) t.equal(new Crowd(counts, sticky).run(300), 0)
  t.end()
})

test('if the clients come straight back, less than one percent moves in a minute from the third minute on', (t) => {
  for (const counts of [...uneven.slice(0, 3), [1120, 940, 940], [1500, 1500, 0]]) {
    const crowd = new Crowd(counts, sticky)
    crowd.run(120)
    const minutes = Array.from({ length: 60 }, () => crowd.run(60))
    t.ok(Math.max(...minutes) < 30, `${counts}: at most ${Math.max(...minutes)}`)
  }
  t.end()
})

test('clients that come and go by themselves do not keep a node from backing off', (t) => {
  const prng = new Prng('noise')
  const crowd = new Crowd([1890, 1110, 300], sticky)
  crowd.run(120)
  const moves = crowd.run(3600, () => prng.integer(-20, 20))
  t.ok(moves / 60 < 33, `${moves} in an hour`)
  t.end()
})

test('a node that has backed off notices when its clients can move after all', (t) => {
  const crowd = new Crowd([1000, 1000, 1000, 0], sticky)
  crowd.run(600)
  crowd.route = roundRobin()
  crowd.run(balancerLimits.pauseMs.max / 1000 + 90)
  t.ok(crowd.skew <= 0.15, `${crowd.counts}`)
  t.end()
})

test('a large node moves no faster than the others can take its clients', (t) => {
  const crowd = new Crowd([50_000, 0], leastConnections)
  t.equal(Math.max(...Array.from({ length: 30 }, () => crowd.run(1))), balancerLimits.movesPerSecond)
  t.end()
})

const attacks = [
  { proxy: 'least connections', route: leastConnections, connections: 3000, staySeconds: 15 },
  { proxy: 'round robin', route: roundRobin(), connections: 1500, staySeconds: 40 },
]

for (const { proxy, route, connections, staySeconds } of attacks)
  test(`a client that carries many connections from node to node cannot keep the others moving: ${proxy}`, (t) => {
    const { shares, halfLifeMs } = balancerLimits.allowance
    const crowd = new Crowd([1000, 1000, 1000], route)
    let calls = 0
    const hopping = (): number => (calls++ % 3 === Math.floor(calls / (3 * staySeconds)) % 3 ? connections : 0)
    crowd.run(1200, hopping)
    // A node that has spent its whole allowance regains it at a rate of ln 2 times the allowance in one half-life.
    const regained = Math.LN2 * shares * (crowd.clients.length + connections)
    const moves = crowd.run(halfLifeMs / 1000, hopping)
    t.ok(moves <= regained, `${moves} moves in one half-life, of ${Math.round(regained)} that the allowance permits`)
    t.end()
  })

test('nobody is moved for the sake of a node without capacity', (t) => {
  t.equal(new Crowd([45, 45, 9], leastConnections, undefined, [1000, 1000, 9]).run(300), 0)
  t.equal(new Crowd([900, 90, 9], leastConnections, undefined, [900, 90, 9]).run(300), 0, 'all are full')
  t.end()
})

test('full nodes fill a small node, and then stop moving', (t) => {
  const triesNext: Route = ({ home }, { counts }) => (counts[2] === 100 ? home : 2)
  const crowd = new Crowd([1000, 1000, 0], triesNext, undefined, [1000, 1000, 100])
  compare(t, crowd.run(600), '<', 150, 'some more move than fit, because reported counts are late')
  t.equal(crowd.counts[2], 100)
  t.end()
})

test('equal subscriber counts are rebalanced if one node has all the polls', (t) => {
  const loads = [0, 0, 80].map((polls, i) => ({ id: `${i}`, subscribers: 80, polls, weight: 1, capacity: 1000 }))
  const [first, , last] = loads.map((own) => {
    const balancer = new MixedBalancer()
    balancer.check(own, loads, 0)
    return balancer.check(own, loads, balancerLimits.afterChangeMs)
  })
  t.strictSame(first, { pushConnections: 2, polls: 0 })
  t.strictSame(last, { pushConnections: 0, polls: 2 })
  t.end()
})

test('nobody is moved for a while after a node has joined', (t) => {
  const crowd = new Crowd([1000, 0], leastConnections)
  t.equal(crowd.run(balancerLimits.afterChangeMs / 1000), 0)
  t.not(crowd.run(1), 0)
  t.end()
})

test('a node that is slightly too full moves no more clients than its excess', (t) => {
  // The reports of the other nodes lag behind, so at first they show none of the moved clients.
  const others = [1100, 880].map((subscribers, i) => ({ id: `${i}`, subscribers, weight: 1, capacity: 1e6 }))
  const own = { id: 'own', subscribers: 1020, weight: 1, capacity: 1e6 }
  const balancer = new Balancer()
  for (let ms = 0; ms < balancerLimits.afterChangeMs + 3000; ms += 1000)
    own.subscribers -= balancer.check(own, [own, ...others], ms)
  t.not(own.subscribers, 1020)
  t.ok(own.subscribers >= 1000, `${own.subscribers} are left of a fair share of 1,000`)
  t.end()
})

const loadsOf = (...counts: number[]): Load[] =>
  counts.map((subscribers, i) => ({ id: `${i}`, subscribers, weight: 1, capacity: 1e6 }))

/** Returns a function that shows the same loads to the first node's balancer for some seconds, and lists its moves. */
const createWatcher = () => {
  const balancer = new Balancer()
  let second = 0
  return (length: number, loads: readonly Load[]): number[] =>
    Array.from({ length }, () => balancer.check(loads[0] as Load, loads, 1000 * second++))
}

const sum = (counts: readonly number[]): number => counts.reduce((a, b) => a + b)

test('the skew is that of the node that is furthest from its share', (t) => {
  t.equal(measureSkew(loadsOf(150, 70, 80)), 0.5)
  t.end()
})

test('a small skew starts no moves, but does not stop those that have begun', (t) => {
  const watch = createWatcher()
  t.equal(sum(watch(20, loadsOf(1080, 920))), 0)
  watch(5, loadsOf(1200, 800))
  t.not(sum(watch(1, loadsOf(1080, 920))), 0)
  t.equal(sum(watch(1, loadsOf(1040, 960))), 0)
  t.end()
})

test('a node backs off step by step, and starts afresh after a minute of even load', (t) => {
  const watch = createWatcher()
  t.strictSame(
    [26, 36, 96].map((seconds) => sum(watch(seconds, loadsOf(1000, 0)))),
    [150, 30, 6],
  )
  watch(70, loadsOf(500, 500))
  t.equal(sum(watch(15, loadsOf(1000, 0))), 150)
  t.end()
})

test('successful rounds grow only up to a limit', (t) => {
  const watch = createWatcher()
  const withGain = (gain: number): Load[] => loadsOf(1000, 1000 - gain, gain, 0, 0)
  watch(10, withGain(0))
  t.strictSame(
    [0, 50, 100].map((gain) => sum(watch(6, withGain(gain)))),
    [150, 400, 400],
  )
  t.end()
})

test('nobody is moved while clients reconnect in a storm', (t) => {
  const countMoves = (growth: number): number => {
    const balancer = new Balancer()
    let moves = 0
    for (let second = 0; second < 60; second++) {
      const counts = [5000 + growth * second, 1000]
      const loads = counts.map((subscribers, i) => ({ id: `${i}`, subscribers, weight: 1, capacity: 1e6 }))
      moves += balancer.check(loads[0] as Load, loads, second * 1000)
    }
    return moves
  }
  t.equal(countMoves(balancerLimits.stormGrowth + 1), 0)
  compare(t, countMoves(balancerLimits.stormGrowth), '>', 0)
  t.end()
})
