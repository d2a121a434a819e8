// What every replicated log must do: one order, cursors that work at any node, and no loss in a restart. It runs on the
// mesh and on JetStream, both simulated and live. The public features are tested in test/interop/conformance.
import type { Test } from 'tap'
import { compare } from '../../../../support/compare.js'
import { until } from '../../../../support/until.js'
import { type Page, type Published, type PublishRequest, type Refused, retentionCount, type World } from './world.js'

const request = (text: unknown, channel = 'a', key?: string): PublishRequest =>
  key ? { channel, text, key } : { channel, text }

const isDone = (published: Published): published is Exclude<Published, { code: string }> => 'ids' in published

const isPage = (page: Page | Refused): page is Page => 'cursor' in page

/** One tenant of a world and its client. */
class Client {
  constructor(
    readonly world: World,
    readonly tenant: string,
  ) {}

  async publish(node: number, ...requests: readonly PublishRequest[]): Promise<readonly string[]> {
    const published = await this.world.publish(node, this.tenant, requests)
    if (!isDone(published)) throw new Error(`refused: ${published.code}`)
    return published.ids
  }

  /** Repeats the publish until it is accepted, as clients do. */
  publishUntilAccepted(node: number, wanted: PublishRequest): Promise<string> {
    const ask = async () => {
      const published = await this.world.publish(node, this.tenant, [wanted])
      return isDone(published) && published.ids[0]
    }
    return until('it is published', ask)
  }

  async poll(node: number, from: string, channels: readonly string[] = ['a'], limit = 1000): Promise<Page> {
    const page = await this.world.poll(node, this.tenant, channels, from, limit)
    if (!isPage(page)) throw new Error(`refused: ${page.code}`)
    return page
  }

  /** Reads on from node to node, each time from the last cursor, until there are this many messages. */
  async chain(nodes: readonly number[], from: string, count: number, channels = ['a'], limit = 7): Promise<Page> {
    const texts: unknown[] = []
    const ids: string[] = []
    let cursor = from
    let hop = 0
    await until(`${count} messages`, async () => {
      const page = await this.world.poll(nodes[hop++ % nodes.length] ?? 0, this.tenant, channels, cursor, limit)
      if (!isPage(page)) return false
      if (page.gap) throw new Error(`a gap after ${texts.length}: ${page.gap}`)
      texts.push(...page.texts)
      ids.push(...page.ids)
      cursor = page.cursor
      return texts.length >= count
    })
    return { texts, ids, cursor }
  }
}

type Scenario = (t: Test, client: Client) => Promise<void>

const range = (count: number, from = 0): number[] => Array.from({ length: count }, (_, i) => from + i)

const append: Scenario = async (t, client) => {
  const { nodes } = client.world
  const ids: string[] = []
  for (let n = 0; n < 6; n++) ids.push(...(await client.publish(n % nodes, request(n), request(`${n}b`, 'b'))))
  for (let node = 0; node < nodes; node++) {
    const { texts, ids: own } = await client.chain([node], 'earliest', 12, ['a', 'b'])
    t.strictSame(
      texts,
      range(6).flatMap((n) => [n, `${n}b`]),
      `node ${node} gives all, in order`,
    )
    t.strictSame(own, ids, 'with the ids that their publishers received')
    const rest = await client.poll(node, ids[4] ?? '', ['b'])
    t.strictSame(rest.texts, ['2b', '3b', '4b', '5b'], 'an id is a cursor, within a batch as well')
  }
  const now = await client.poll(0, 'now')
  t.strictSame(now.texts, [])
  await client.publish(0, request('later'))
  t.strictSame((await client.chain([nodes - 1], now.cursor, 1)).texts, ['later'])
}

const order: Scenario = async (t, client) => {
  const { nodes } = client.world
  const each = 15
  const publishing = range(nodes).map(async (node) => {
    for (const n of range(each)) await client.publish(node, request(`${node} ${n}`, n % 2 ? 'a' : 'b'))
  })
  await Promise.all(publishing)
  const pages = await Promise.all(
    range(nodes).map((node) => client.chain([node], 'earliest', nodes * each, ['a', 'b'])),
  )
  for (const page of pages) t.strictSame(page, pages[0], 'one sequence, one id for each')
  for (const node of range(nodes)) {
    const own = pages[0]?.texts.filter((text) => String(text).startsWith(`${node} `))
    t.strictSame(
      own,
      range(each).map((n) => `${node} ${n}`),
      'the messages of one publisher keep their order',
    )
  }
}

const keys: Scenario = async (t, client) => {
  const { world, tenant } = client
  const racing = await Promise.all(
    range(world.nodes * 3).map((n) => world.publish(n % world.nodes, tenant, [request('r', 'a', 'race')])),
  )
  const ids = new Set(racing.flatMap((published) => (isDone(published) ? published.ids : [published.code])))
  t.equal(ids.size, 1, `all publishers receive one id: ${[...ids]}`)
  t.equal(racing.filter((published) => isDone(published) && !published.duplicates[0]).length, 1)
  await client.publish(0, request('end'))
  for (const node of range(world.nodes))
    t.strictSame((await client.chain([node], 'earliest', 2)).texts, ['r', 'end'], `node ${node}`)
}

const bounds: Scenario = async (t, client) => {
  const { world } = client
  const total = 3 * Math.ceil(retentionCount / 2)
  const [first = ''] = await client.publish(0, request(0))
  const [quiet = ''] = await client.publish(0, request('quiet', 'b'))
  for (let n = 1; n <= total; n += 3) await client.publish(n % world.nodes, ...range(3, n).map((text) => request(text)))
  const last = world.nodes - 1
  if (world.keepsHistory) {
    t.strictSame(
      (await client.chain([0, last], first, total)).texts,
      range(total, 1),
      'the log retains what the nodes have evicted',
    )
    t.strictSame((await client.chain([last], 'earliest', total + 1)).texts, range(total + 1))
  } else {
    await until(
      'the last message has arrived',
      async () => (await client.poll(last, 'earliest')).texts.at(-1) === total,
    )
    const retained = range(retentionCount, total + 1 - retentionCount)
    const page = await client.poll(last, first)
    t.match(page, { texts: retained, gap: 'evicted', oldest: page.ids[0] })
    t.strictSame((await client.poll(last, 'earliest')).texts, retained)
    t.equal((await client.poll(0, page.cursor)).gap, undefined, 'the gap is reported once')
  }
  t.match(await client.poll(last, quiet, ['b']), { texts: { length: 0 }, gap: undefined }, 'a quiet channel has no gap')
}

const gaps: Scenario = async (t, client) => {
  const { world } = client
  const last = world.nodes - 1
  const [first = ''] = await client.publish(0, request(0))
  if (world.forget) {
    for (const n of range(3, 1)) await client.publish(0, request(n))
    await world.forget(client.tenant)
    await client.publishUntilAccepted(0, request('after'))
    const page = await until('the gap is reported', async () => {
      const next = await client.poll(last, first)
      return next.gap !== undefined && next
    })
    t.equal(page.gap, 'evicted')
    const { cursor } = page
    await client.publish(0, request('next'))
    t.equal((await client.chain([0], cursor, 1)).texts.at(-1), 'next', 'the gap is reported once')
  }
  const { cursor: foreign, reason } = world.foreign
  const page = await client.poll(0, foreign)
  t.match(page, { gap: reason }, 'a cursor of another log')
  compare(t, page.texts.length, '>', 0, 'from the oldest')
  const [next = ''] = await client.publish(last, request('foreign'))
  t.strictSame((await client.chain([last, 0], page.cursor, 1)).ids, [next], 'the new cursor works at every node')
  t.match(await world.poll(0, client.tenant, ['a'], `${next}x`), { code: 'bad_cursor' })
}

const restart: Scenario = async (t, client) => {
  const { nodes } = client.world
  const before: string[] = []
  for (const n of range(5)) before.push(...(await client.publish(n % nodes, request(n, 'a', `key ${n}`))))
  await client.chain(range(nodes), 'earliest', 5)
  for (const node of range(nodes)) {
    await client.world.restart(node)
    const page = await client.chain([node], before[0] ?? '', 4 + node)
    t.strictSame(page.texts.slice(0, 4), [1, 2, 3, 4], `node ${node} accepts an old cursor after its restart`)
    t.strictSame(page.ids.slice(0, 4), before.slice(1))
    const again = await client.world.publish(node, client.tenant, [request(2, 'a', 'key 2')])
    t.match(again, { ids: [before[2]], duplicates: [true] }, 'and knows the keys')
    await client.publish(node, request(`after ${node}`))
  }
}

const loss: Scenario = async (t, client) => {
  const { nodes } = client.world
  const taken: string[] = []
  let isPublishing = true
  let n = 0
  // A new channel starts before the previous one is full, so nothing is evicted however long the failure lasts.
  const channelOf = (n: number): string => `part-${Math.floor(n / retentionCount)}`
  const publishing = (async () => {
    while (isPublishing) {
      n++
      taken.push(await client.publishUntilAccepted(n % nodes, request(n, channelOf(n), `key ${n}`)))
      await new Promise((resolve) => setTimeout(resolve, 20))
    }
  })()
  await until('some messages are published', () => taken.length > 5)
  await client.world.lose(client.tenant)
  const then = taken.length
  await until('publishing continues', () => taken.length > then + 5)
  isPublishing = false
  await publishing
  const channels = [...new Set(range(n, 1).map(channelOf))]
  const hops = await Promise.all(
    [range(nodes), range(nodes).reverse()].map((way) => client.chain(way, 'earliest', 1, channels, 1)),
  )
  t.strictSame(hops[0], hops[1])
  const all = await client.chain(range(nodes), hops[0]?.cursor ?? '', n - 1, channels)
  t.strictSame([...(hops[0]?.texts ?? []), ...all.texts], range(n, 1), 'nothing is lost, nothing comes twice')
  t.strictSame([...(hops[0]?.ids ?? []), ...all.ids], taken)
}

const hopping: Scenario = async (t, client) => {
  const { nodes } = client.world
  const total = 60
  const publishing = range(nodes).map(async (node) => {
    // The servers may not have noticed the killed one yet.
    for (let n = node; n < total; n += nodes) await client.publishUntilAccepted(node, request(n, 'a', `key ${n}`))
  })
  const subscribers = [range(nodes), range(nodes).reverse(), [0]].map((way, i) =>
    client.chain(way, 'earliest', total, ['a'], i + 1),
  )
  const pages = await Promise.all(subscribers)
  await Promise.all(publishing)
  for (const page of pages) {
    t.strictSame(page.ids, pages[0]?.ids)
    t.strictSame(new Set(page.texts).size, total)
  }
}

const replicas: Scenario = async (t, client) => {
  const { world, tenant } = client
  t.match(await world.publish(0, tenant, [request(1)], 99), { code: 'too_few_replicas', unknown: false })
  const published = await world.publish(0, tenant, [request(2)])
  const sure = isDone(published) ? published.replicas : 0
  t.match(await world.publish(0, tenant, [request(3)], sure), { replicas: sure })
  t.match(await world.publish(0, tenant, [request(4)], sure + 1), { code: 'too_few_replicas' })
  t.strictSame((await client.chain([0], 'earliest', 2)).texts, [2, 3], 'a refused message is not stored')
}

const scenarios: { readonly [name: string]: Scenario } = {
  'every node returns all messages in order, and each id is a cursor': append,
  'concurrent publishes get one order': order,
  'of concurrent publishes with one key, only one is committed': keys,
  'a cursor before an eviction has a gap, unless the log retains the messages': bounds,
  'a cursor of a purged or foreign log has one gap, and then continues': gaps,
  'cursors and keys survive the restart of each node': restart,
  'the loss of a replica loses and repeats no message': loss,
  'a cursor resumes at any node while messages are published': hopping,
  'a publish is refused if it requires more replicas than there are': replicas,
}

/** Runs the same scenarios on any log, each in a tenant of its own. */
export const checkLog = async (t: Test, world: World): Promise<void> => {
  let number = 0
  for (const [name, scenario] of Object.entries(scenarios))
    await t.test(name, (t) => scenario(t, new Client(world, `scenario-${++number}`)))
}
