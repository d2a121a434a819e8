import { test } from 'tap'
import type { MemberStatus, Status } from '../../../../../src/core/status.js'
import { createModel, sumTotals } from '../../../../../src/server/admin/page/model.js'
import { Poller } from '../../../../../src/server/admin/page/poller.js'
import { compare } from '../../../../support/compare.js'
import { until } from '../../../../support/until.js'

const urlOf = (name: string): string => `http://${name}:1`

type Reply = { readonly status?: number; readonly body: unknown } | undefined

/** Nodes that answer as the test says, and a clock that only the test moves. */
class World {
  nowMs = 0
  isHidden = false
  token = ''
  readonly asked: string[] = []
  readonly sent: string[] = []
  readonly answers = new Map<string, Reply>()
  readonly #timers: { readonly atMs: number; readonly ring: () => void }[] = []
  changes = 0

  watch(origin: string): Poller {
    return new Poller(
      {
        fetch: (url, { headers }) => {
          const base = url.replace('/cluster', '')
          this.asked.push(base)
          this.sent.push(headers['Authorization'] ?? '')
          const answer = this.answers.get(base)
          if (!answer) return Promise.reject(new TypeError('Failed to fetch'))
          return Promise.resolve(Response.json(answer.body, { status: answer.status ?? 200 }))
        },
        now: () => this.nowMs,
        after: (ms, ring) => void this.#timers.push({ atMs: this.nowMs + ms, ring }),
        isHidden: () => this.isHidden,
        token: () => this.token,
      },
      origin,
      () => this.changes++,
    )
  }

  /** Lets time pass in steps, so that nodes can answer. */
  async pass(ms: number): Promise<void> {
    const endMs = this.nowMs + ms
    for (; this.nowMs < endMs; this.nowMs += 250) {
      const due = this.#timers.filter(({ atMs }) => atMs <= this.nowMs)
      for (const timer of due) this.#timers.splice(this.#timers.indexOf(timer), 1)
      for (const { ring } of due) ring()
      await new Promise(setImmediate)
      await new Promise(setImmediate)
    }
  }

  up(names: readonly string[], down: readonly string[] = []): void {
    for (const name of names) this.answers.set(urlOf(name), { body: statusOf(name, [...names, ...down], down) })
    for (const name of down) this.answers.delete(urlOf(name))
  }
}

const memberOf = (name: string, self: string, down: readonly string[]): MemberStatus => ({
  ...{
    id: name as never,
    name,
    address: '',
    url: urlOf(name),
    self: name === self,
    ready: true,
    lag: 0,
    subscribers: 0,
  },
  ...{ state: down.includes(name) ? 'down' : 'alive', in_view: !down.includes(name), heard_ms: 0, unheard: [] },
})

const empty = { bounds: [], counts: [], sum: 0 }

const statusOf = (self: string, names: readonly string[], down: readonly string[] = []): Status => ({
  ...{ id: self as never, name: self, ready: true, state: 'ready', view: { id: '1', members: names } },
  ...{ members: names.map((name) => memberOf(name, self, down)), counters: {}, gauges: {} },
  times: { publish: empty, delivery: empty },
  log: { kind: 'mesh' },
})

test('the poller discovers the other nodes, and switches to one of them when its node fails', async (t) => {
  const world = new World()
  world.up(['a', 'b', 'c'])
  const watch = world.watch(urlOf('a'))
  await world.pass(1000)
  t.equal(watch.primarySource.url, urlOf('a'))
  t.strictSame(watch.sources.map(({ url }) => url).sort(), ['a', 'b', 'c'].map(urlOf))
  t.equal(watch.getOwnReport('c')?.status.name, 'c')
  world.up(['b', 'c'], ['a'])
  await world.pass(1500)
  t.not(watch.primarySource.url, urlOf('a'))
  t.equal(watch.isDisconnected, false)
  const before = world.asked.filter((url) => url === urlOf('a')).length
  world.up(['a', 'b', 'c'])
  await world.pass(4000)
  compare(t, world.asked.filter((url) => url === urlOf('a')).length, '>', before, 'it is asked again')
  t.not(watch.primarySource.url, urlOf('a'), 'and it stays where it is')
})

test('after all nodes were down, the poller continues with the first one that returns', async (t) => {
  const world = new World()
  world.up(['a', 'b'])
  const watch = world.watch(urlOf('a'))
  await world.pass(1000)
  world.up([], ['a', 'b'])
  await world.pass(6000)
  t.equal(watch.isDisconnected, true)
  compare(t, world.asked.length, '<', 60, 'nobody is asked without a pause')
  world.up(['b'], ['a'])
  await world.pass(4000)
  t.equal(watch.isDisconnected, false)
  t.equal(watch.primarySource.url, urlOf('b'))
})

test('the poller stops polling a node that was removed', async (t) => {
  const world = new World()
  world.up(['a', 'b'])
  const watch = world.watch(urlOf('a'))
  await world.pass(1000)
  world.up(['a'])
  await world.pass(4000)
  t.strictSame(
    watch.sources.map(({ url }) => url),
    [urlOf('a')],
  )
  const before = world.asked.length
  await world.pass(3000)
  t.notOk(world.asked.slice(before).includes(urlOf('b')))
})

test('the poller polls rarely in the background, and immediately when the page is visible again', async (t) => {
  const world = new World()
  world.up(['a'])
  world.isHidden = true
  const watch = world.watch(urlOf('a'))
  await world.pass(10_000)
  t.equal(world.asked.length, 1)
  t.equal(watch.isDisconnected, false)
  world.isHidden = false
  watch.wake()
  await world.pass(250)
  t.equal(world.asked.length, 2)
})

test('the poller shows a refusal, retries with a token, and accepts a partial report', async (t) => {
  const world = new World()
  const error = { code: 'unauthorized', message: 'a token is needed' }
  world.answers.set(urlOf('a'), { status: 401, body: { error } })
  const watch = world.watch(urlOf('a'))
  await world.pass(500)
  t.strictSame(watch.primarySource.refused, { status: 401, ...error })
  const member = { url: urlOf('a'), state: 'alive', ready: true, in_view: true, subscribers: 2 }
  world.answers.set(urlOf('a'), { body: { ready: true, members: [member, { ...member, url: urlOf('b') }] } })
  world.token = 'x'
  watch.wake()
  await until('told', () => watch.primarySource.report)
  t.equal(world.sent.at(-1), 'Bearer x')
  t.equal(watch.primarySource.refused, undefined)
  t.equal(watch.primarySource.report?.isPartial, true)
  t.equal(watch.getOwnReport('a:1'), undefined)
  const { nodes } = createModel(watch)
  t.match(nodes, [
    { name: 'a:1', phase: 'ready' },
    { name: 'b:1', phase: 'ready' },
  ])
  world.answers.set(urlOf('a'), {
    status: 503,
    body: { error: { code: 'not_ready', message: 'the node is starting' } },
  })
  await world.pass(2000)
  t.equal(watch.primarySource.silence, 'the node is starting')
})

test('behind a proxy, totals cover the nodes that its requests reach', async (t) => {
  const world = new World()
  const proxy = urlOf('proxy')
  const watch = world.watch(proxy)
  const answerFrom = async (names: string): Promise<void> => {
    for (const name of names) {
      const counters = { published: world.nowMs / 100 }
      world.answers.set(proxy, { body: { ...statusOf(name, ['a', 'b']), counters } })
      await world.pass(1000)
    }
  }
  await answerFrom('abababab')
  t.match(createModel(watch).nodes, Array(2).fill({ phase: 'ready', isHidden: false }))
  t.equal(sumTotals(createModel(watch).nodes).published, 20)
  await answerFrom('aaaaaaaa')
  t.match(createModel(watch).nodes, [{ isHidden: false }, { phase: 'ready', isHidden: true }])
  t.equal(sumTotals(createModel(watch).nodes).published, 10)
  t.strictSame([...new Set(world.asked)], [proxy, `${proxy}/nodes?`], 'the page calls no node directly')
})

test('a page at localhost polls the other nodes, although the cluster knows its node as 127.0.0.1', async (t) => {
  const world = new World()
  world.up(['127.0.0.1', 'b'])
  world.answers.set(urlOf('localhost'), world.answers.get(urlOf('127.0.0.1')))
  const watch = world.watch(urlOf('localhost'))
  await world.pass(1000)
  t.strictSame(watch.responding, [urlOf('localhost'), urlOf('b')])
})

test('the model shows the phase of each node, and only faulty links in a large cluster', async (t) => {
  const world = new World()
  world.up(['n1', 'n2', 'n10'])
  const broken = statusOf('n1', ['n1', 'n2', 'n10', 'n11'], ['n11'])
  const [, n2, n10] = broken.members
  Object.assign(n2 ?? {}, { unheard: ['n1'] })
  Object.assign(n10 ?? {}, { state: 'suspect' })
  world.answers.set(urlOf('n1'), { body: broken })
  const watch = world.watch(urlOf('n1'))
  await world.pass(500)
  const { nodes, links } = createModel(watch)
  t.strictSame(
    nodes.map(({ name, phase }) => `${name} ${phase}`),
    ['n1 ready', 'n2 ready', 'n10 suspect', 'n11 down'],
  )
  t.strictSame(
    links.map(({ from, to, state }) => `${from}-${to} ${state}`),
    ['0-1 broken', '0-2 doubtful', '1-2 doubtful'],
  )
  const elsewhere = { ...broken, log: { kind: 'jetstream', state: 'connected', streams: [] } }
  world.answers.set(urlOf('n1'), { body: elsewhere })
  await world.pass(1500)
  t.strictSame(createModel(watch).links, [], 'on a log of others there are none')
  const many = Array.from({ length: 20 }, (_, i) => `m${i}`)
  world.answers.set(urlOf('n1'), { body: { ...statusOf('n1', ['n1', ...many]) } })
  await world.pass(2000)
  t.strictSame(createModel(watch).links, [], 'of many only what is wrong')
  t.equal(watch.sources.length, 16, 'and not all of many are asked')
})
