import { test } from 'tap'
import { Pool, poolSettings, type ReportedMember } from '../../../../src/sdk/client/core/pool.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { compare } from '../../../support/compare.js'

const [a, b, c] = ['http://127.0.0.1:1001', 'http://127.0.0.1:1002', 'http://127.0.0.1:1003'] as const
const urls: readonly string[] = [a, b, c]

const prng = (seed = 1): (() => number) => new Prng(`${seed}`).next

const members = (...subscribers: readonly number[]): readonly ReportedMember[] =>
  subscribers.map((each, i) => ({ url: urls[i] ?? '', state: 'alive', ready: true, subscribers: each }))

const knowing = (random: () => number, ...subscribers: readonly number[]): Pool => {
  const pool = new Pool(urls.slice(0, subscribers.length), random)
  pool.updateNodes(members(...subscribers))
  return pool
}

const excluding =
  (...urls: readonly string[]) =>
  (url: string): boolean =>
    urls.includes(url)

test('a client that is told where to start does so, and still knows the other servers', (t) => {
  const pool = new Pool([a, b], () => 0, `${b}/`)
  t.equal(pool.pick(0), b)
  pool.recordFailure(b, 0)
  t.equal(pool.pick(0), a)
  t.end()
})

test('the first server is random, and the client stays there', (t) => {
  const random = prng()
  const starts = new Map<string, number>()
  for (let i = 0; i < 3000; i++) {
    const pool = new Pool(urls, random)
    const start = pool.pick(0)
    t.equal(pool.pick(1), start)
    starts.set(start, (starts.get(start) ?? 0) + 1)
  }
  for (const url of urls) t.ok(Math.abs((starts.get(url) ?? 0) - 1000) < 150, `${url} ${starts.get(url)}`)
  t.end()
})

test('a node that has failed is avoided for a while, and there is always a node to choose', (t) => {
  const pool = new Pool([`${a}/`, b], () => 0)
  t.equal(pool.pick(0), a)
  pool.recordFailure(a, 0)
  t.equal(pool.pick(0), b)
  pool.recordFailure(b, 0, 5000)
  t.equal(pool.pick(0), a, 'the first whose turn comes')
  pool.recordSuccess(a)
  t.equal(pool.pick(0, excluding(a)), b)
  t.equal(pool.pick(0, excluding(a, b)), a, 'b asked to be left alone')
  pool.recordFailure('http://nobody', 0)
  pool.recordSuccess('http://nobody')
  t.end()
})

test('a node is avoided for longer after each further failure, up to a limit', (t) => {
  const isBack = (failures: number, nowMs: number): boolean => {
    const pool = new Pool([a, b], () => 0)
    for (let i = 0; i < failures; i++) pool.recordFailure(a, 0)
    return pool.pick(nowMs) === a
  }
  const spans: readonly (readonly [failures: number, ms: number])[] = [
    [1, 500],
    [2, 1000],
    [3, 2000],
    [30, poolSettings.avoid.maxMs / 2],
  ]
  for (const [failures, ms] of spans) {
    t.equal(isBack(failures, ms - 1), false)
    t.equal(isBack(failures, ms), true)
  }
  t.end()
})

test('a discovered server is used after its first answer', (t) => {
  const pool = new Pool([a], prng())
  const told = [...members(5, 0), { url: c, state: 'down', ready: false, subscribers: 0 }]
  t.strictSame(pool.updateNodes(told), [b], 'who is down need not be asked')
  t.strictSame(pool.urls, [a])
  t.equal(pool.pick(0), a)
  pool.recordSuccess(b)
  t.strictSame(pool.urls, [a, b])
  t.strictSame(pool.updateNodes(told), [])
  t.strictSame(pool.updateNodes(members(5)), [])
  t.strictSame(pool.urls, [a], 'who is gone from the cluster is forgotten')
  t.strictSame(pool.updateNodes([]), [])
  t.strictSame(pool.urls, [a], 'but for those that were given')
  t.end()
})

test('discovery never leads to the client’s own machine, from TLS to plain text, or to an invalid URL', (t) => {
  const strange = ['http://127.0.0.1:9', 'http://localhost:9', 'http://[::1]:9', 'ftp://x', 'http://', '', 'x']
  const learn = (given: string, ...told: readonly string[]): readonly string[] =>
    new Pool([given], prng()).updateNodes(told.map((url) => ({ url })))
  t.strictSame(learn('http://bus.example', ...strange), [])
  t.strictSame(learn('https://bus.example', 'http://node.example', 'https://node.example/x/'), [
    'https://node.example/x',
  ])
  t.strictSame(learn('http://localhost:1', 'http://127.0.0.1:9'), ['http://127.0.0.1:9'])
  t.throws(() => new Pool(['nonsense'], prng()), /"nonsense" is not a URL/)
  t.throws(() => new Pool([], prng()), /at least one URL/)
  const many = Array.from({ length: 1000 }, (_, i) => `http://node-${i}.example`)
  t.equal(learn('http://bus.example', ...many).length, poolSettings.maxNodes - 1)
  t.end()
})

test('the less loaded of two random nodes is usually chosen, but not always, because loads are stale', (t) => {
  const random = prng()
  const count = (loads: readonly number[]): number => {
    let first = 0
    for (let i = 0; i < 3000; i++) if (knowing(random, ...loads).pick(0) === a) first++
    return first
  }
  compare(t, Math.abs(count([100, 100, 100]) - 1000), '<', 150)
  compare(t, count([0, 1000, 1000]), '>', 1900, 'all pairs with the empty one')
  compare(t, count([1000, 0, 0]), '<', 30)
  compare(t, Math.abs(count([0, 100]) - 2970), '<', 30)
  t.equal(knowing(random, 3, 1).pick(0, excluding(b)), a)
  t.end()
})

test('a node that others report as unavailable is not chosen', (t) => {
  const pool = new Pool(urls, prng())
  pool.updateNodes([{ url: a }, { url: b, ready: false }, { url: c, state: 'suspect' }])
  for (let i = 0; i < 50; i++) {
    t.equal(pool.pick(0), a)
    pool.recordFailure(a, -1e6)
  }
  t.end()
})

test('a client that is moved chooses again, by the subscribers for each worker', (t) => {
  const pool = new Pool([a, b], () => 0.5)
  const report = (weight: number) => [
    { url: a, subscribers: 100 },
    { url: b, subscribers: 400, weight },
  ]
  pool.updateNodes(report(1))
  t.equal(pool.pick(0), a)
  pool.updateNodes(report(8))
  t.equal(pool.pick(0), a, 'it stays until its node asks it to move')
  pool.release(a)
  t.equal(pool.pick(0), b)
  t.end()
})

test('subscribers leave members for observers, and spread over these', (t) => {
  const knowingObservers = (random: () => number): Pool => {
    const pool = new Pool([a], random)
    const [member, ...others] = members(0, 10, 2)
    pool.updateNodes([...(member ? [member] : []), ...others.map((other) => ({ ...other, observes: true }))])
    for (const url of [b, c]) pool.recordSuccess(url)
    return pool
  }
  const pool = knowingObservers(() => 0)
  t.strictSame(
    [a, b, c].map((url) => pool.hasObserverFor(url, 0)),
    [true, false, false],
  )
  t.not(pool.pick(0), a, 'the member has no clients, and still gets none')
  for (const url of [b, c]) pool.recordFailure(url, 0)
  t.equal(pool.pick(0), a, 'without observers, the member serves')
  t.end()
})

test('a dead node does not hide its successor at the same URL', (t) => {
  const listed = [
    { url: b, state: 'down' },
    { url: b, state: 'alive' },
  ]
  for (const order of [listed, listed.toReversed()]) t.strictSame(new Pool([a], prng()).updateNodes(order), [b])
  t.end()
})

test('a node of weight 0 is chosen last, even if it is an empty observer', (t) => {
  const pool = new Pool([a, b], () => 0.5)
  pool.updateNodes([
    { url: a, subscribers: 1000, weight: 1 },
    { url: b, subscribers: 0, weight: 0 },
  ])
  t.equal(pool.pick(0), a)
  pool.updateNodes([{ url: a }, { url: b, weight: 0, observes: true }])
  t.equal(pool.hasObserverFor(a, 0), false)
  pool.recordFailure(a, 0)
  t.equal(pool.pick(0), b)
  t.end()
})

test('the partial list of a joining node, or an empty one, makes the client forget nothing', (t) => {
  const pool = new Pool([a], prng())
  pool.handleNodeList({ ready: true, cluster: '1', members: members(0, 0, 0) })
  pool.handleNodeList({ ready: false, cluster: '2', members: members(0) })
  pool.handleNodeList({ ready: true, members: [] })
  t.equal(pool.size, 3)
  t.equal(pool.qualify(b, '/readyz'), '/readyz?cluster=1')
  t.equal(pool.qualify(a, '/readyz'), '/readyz')
  t.end()
})

test('a client stays at its node when another fails or is released', (t) => {
  const pool = new Pool(urls, () => 0, c)
  pool.release(a)
  pool.recordFailure(b, 0)
  t.equal(pool.pick(0), c)
  t.end()
})

test('a node is avoided for as long as it has asked', (t) => {
  const pool = new Pool([a], () => 0)
  pool.recordFailure(a, 0, 5000)
  t.equal(pool.hasHealthy(4999, new Set()), false)
  t.equal(pool.hasHealthy(5000, new Set()), true)
  t.end()
})

test('after an observer has denied access, a member is asked, and then another observer', (t) => {
  const pool = new Pool(urls, () => 0)
  pool.handleNodeList({ members: [{ url: c }], observers: [{ url: a }, { url: b }] })
  pool.recordDenial(a, 0)
  t.equal(pool.pick(0), c)
  pool.recordFailure(c, 0)
  t.equal(pool.pick(0), b)
  pool.recordDenial(c, 10_000)
  t.equal(pool.hasHealthy(10_000, new Set()), true, "a member's denial says nothing about observers")
  pool.recordFailure(b, 10_000, 60_000)
  pool.recordDenial(a, 10_000)
  t.equal(pool.hasHealthy(30_000, new Set([a, c])), false, 'a denial shortens no pause')
  t.end()
})

test('a client leaves neither a proxy for an observer, nor a member for an observer that has not answered', (t) => {
  const pool = new Pool([a, b], prng())
  pool.handleNodeList({ members: [{ url: b }], observers: [{ url: c }] })
  t.equal(pool.hasObserverFor(b, 0), false)
  pool.recordSuccess(c)
  t.equal(pool.hasObserverFor(b, 0), true)
  t.equal(pool.hasObserverFor(a, 0), false)
  t.end()
})

test('a node that is no longer listed is kept if it was given, or is in use', (t) => {
  const pool = new Pool([a], prng())
  pool.updateNodes(members(0, 0, 0))
  for (const url of urls) pool.recordSuccess(url)
  pool.pick(0, excluding(a, c))
  pool.updateNodes([])
  t.strictSame(pool.urls, [a, b])
  t.end()
})

test("a joining node's name for its cluster counts until a ready node gives another", (t) => {
  const pool = new Pool([a], prng())
  for (const [ready, cluster] of [
    [false, '1'],
    [true, '2'],
  ]) {
    pool.handleNodeList({ ready, cluster })
    t.equal(pool.qualify(b, '/socket?resumes=1'), `/socket?resumes=1&cluster=${cluster}`)
  }
  t.end()
})

test('the limit on nodes does not apply to those that the application lists', (t) => {
  const many = Array.from({ length: poolSettings.maxNodes + 1 }, (_, i) => `http://node-${i}`)
  t.equal(new Pool(many, prng()).size, many.length)
  t.end()
})
