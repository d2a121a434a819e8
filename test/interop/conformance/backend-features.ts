// The public features that need nodes with options of their own, such as a tiny retention. `backends.test.ts` runs each
// row once on each backend, with polls. All other features belong in `features.ts`.
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect, type Presence } from '../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { type Backend, startAlone } from '../../support/backends.js'
import { startMessageEndpoint } from '../../support/message-webhooks.js'
import { jwtSecret } from '../../support/occupancy.js'
import { ask, expectStatus } from '../../support/request.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { quickOccupancy, startEndpoint } from '../../support/webhooks.js'

interface Page {
  readonly messages: readonly { channel: string; channels?: string[]; message: { [member: string]: unknown } }[]
  readonly cursor: string
  readonly gap?: true
  readonly more?: true
}

type Pair = [NodeRuntime, NodeRuntime]

const post = async (node: NodeRuntime, action: string, body: object) =>
  JSON.parse((await expectStatus(ask(node.url, 'POST', `/main/bus/${action}`, body))).text)

const poll = (node: NodeRuntime, body: object): Promise<Page> => post(node, 'poll', { timeout: 0, ...body })

/** Publishes the numbers from `first` on, one to each channel. */
const send = (node: NodeRuntime, channels: readonly string[], first = 0): Promise<unknown> =>
  post(node, 'publish', { messages: channels.map((channel, i) => ({ channel, message: { n: first + i } })) })

/** Reads page after page up to the present. `gaps` has the indexes of the pages that report a gap. */
const readAll = async (
  node: NodeRuntime,
  body: object,
): Promise<{ numbers: unknown[]; gaps: number[]; cursor: string }> => {
  const pages = [await poll(node, body)]
  for (let last = pages[0]; last?.more; last = pages.at(-1))
    pages.push(await poll(node, { ...body, cursor: last.cursor }))
  return {
    numbers: pages.flatMap(({ messages }) => messages.map(({ message }) => message['n'])),
    gaps: pages.flatMap(({ gap }, i) => (gap ? i : [])),
    cursor: pages.at(-1)?.cursor ?? '',
  }
}

export const backendFeatures: Readonly<Record<string, (t: Test, backend: Backend) => Promise<void>>> = {
  'a binary message is read back unchanged': async (t, backend) => {
    const node = await startAlone(t, backend, {})
    const payloads = ['', 'AP8iew==']
    await post(node, 'publish', { messages: payloads.map((base64) => ({ channel: 'a', base64 })) })
    const { messages } = await poll(node, { channels: ['a'], cursor: 'earliest' })
    t.match(
      messages,
      payloads.map((base64) => ({ binary: true, message: { base64 } })),
    )
  },

  'a pattern has the same messages and gaps as its channels, also after an eviction': async (t, backend) => {
    const node = await startAlone(t, backend, { retentionCount: 3 })
    const { cursor } = await poll(node, { channels: ['a'] })
    await send(node, ['a.quiet', 'a.quiet', 'a.quiet'])
    for (let n = 3; n < 12; n++) await send(node, ['a.busy'], n)
    for (const from of [cursor, 'earliest']) {
      const byName = await readAll(node, { channels: ['a.quiet', 'a.busy'], cursor: from, limit: 1 })
      t.strictSame(await readAll(node, { patterns: ['a.*'], cursor: from, limit: 1 }), byName)
      t.strictSame(byName.gaps, byName.numbers.length === 12 ? [] : [0], 'only the first page reports a gap')
    }
  },

  'earliest reports a gap if the beginning of a channel is gone': async (t, backend) => {
    const node = await startAlone(t, backend, { retentionCount: 2 })
    for (let n = 0; n < 5; n++) await send(node, ['a'], n)
    await backend.trim(node, 2)
    const read = () => readAll(node, { channels: ['a'], cursor: 'earliest', limit: 1 })
    await until('the oldest messages are gone', async () => (await read()).gaps.length > 0)
    t.match(await read(), { numbers: [3, 4], gaps: { length: 1, 0: 0 } })
    await send(node, ['new'])
    t.strictSame((await readAll(node, { channels: ['new'], cursor: 'earliest' })).gaps, [], 'a new channel has no gap')
  },

  'last selects by count or by age, within the retention rule of each channel': async (t, backend) => {
    const node = await startAlone(t, backend, { retentionCount: 3, channelRetention: ['state:*=newest', 'long=100'] })
    const { cursor } = await poll(node, { channels: ['a'] })
    await send(node, ['a.1', 'a.2', 'a.1', 'a.1', 'state:x', 'state:y', 'state:x'])
    const read = async (cursor: string) => (await readAll(node, { channels: ['a.1', 'a.2'], cursor })).numbers
    t.strictSame(await read('last'), [1, 3])
    t.strictSame(await read('last:2'), [1, 2, 3])
    for (const from of [cursor, 'earliest', 'last:5'])
      t.match(await readAll(node, { patterns: ['state:*'], cursor: from }), { numbers: [5, 6], gaps: { length: 0 } })
    await send(node, Array(50).fill('long'))
    t.equal((await readAll(node, { channels: ['long'], cursor: 'last:99' })).numbers.length, 50)

    await sleep(1100)
    const readSince = async (cursor: string) => (await readAll(node, { patterns: ['a.*'], cursor, limit: 2 })).numbers
    t.strictSame(await readSince('last:1s'), [])
    await send(node, ['a.2', 'b', 'a.3'], 4)
    t.strictSame(await readSince('last:600s'), [0, 1, 2, 3, 4, 6])
  },

  'a message on several channels is evicted from each channel separately': async (t, backend) => {
    const [one, two] = (await backend.startNodes(t, 2, { retentionCount: 1 })) as Pair
    const { cursor } = await poll(two, { channels: ['a'] })
    const { message_id } = await post(one, 'publish', { channels: ['c', 'a', 'b'], message: {} })
    const message = { message_id }
    const read = async (body: object) => (await poll(two, { cursor, timeout: 20, ...body })).messages
    t.strictSame(await read({ channels: ['c', 'b', 'x'] }), [{ channel: 'b', channels: ['b', 'c'], message }])
    t.strictSame(await read({ patterns: ['c*'], channels: ['c'] }), [{ channel: 'c', message }])
    await send(two, ['a'])
    t.strictSame(await read({ channels: ['b'] }), [{ channel: 'b', message }])
  },

  'the eviction of an expired message is not a gap': async (t, backend) => {
    const node = await startAlone(t, backend, { retentionCount: 2 })
    const { cursor } = await poll(node, { channels: ['typing'] })
    await post(node, 'publish', { channel: 'typing', message: { n: 0 }, ttl: 0.05 })
    // The third message evicts the first one, which has expired by then.
    await sleep(100)
    await post(node, 'publish', { channel: 'typing', message: { n: 1 }, ttl: 600 })
    await post(node, 'publish', { channel: 'typing', message: { n: 2 }, ttl: 0.05 })
    await sleep(100)
    for (const from of [cursor, 'earliest', 'last'])
      t.match(await readAll(node, { channels: ['typing'], cursor: from }), {
        numbers: { length: 1, 0: 1 },
        gaps: { length: 0 },
      })
  },

  'members at different nodes are in one list, and leave when they stop polling': async (t, backend) => {
    const nodes = await backend.startNodes(t, 3, { presenceTimeout: 6, presenceGrace: 1 })
    const [first, second] = nodes as Pair
    const channels = ['presence:room']
    const present = [{ member: 'ann', info: { mood: 'fröhlich' } }, { member: 'bø' }]
    const findList = async (count: number) => {
      await sleep(100)
      await Promise.all(present.map((who, i) => poll(nodes[i + 1] as NodeRuntime, { channels, ...who })))
      const { messages } = await poll(first, { channels })
      return messages[0]?.message['count'] === count ? messages[0].message : undefined
    }
    const both = await until('both are listed', () => findList(2))
    t.strictSame(both['members'], [{ id: 'ann', info: { mood: 'fröhlich' } }, { id: 'bø' }])
    present.pop()
    t.match(await until('one has left', () => findList(1)), { members: [{ id: 'ann' }], left: ['bø'] })
    const all = await poll(second, { patterns: ['*'], cursor: 'earliest' })
    t.strictSame(
      all.messages.map(({ channel }) => channel),
      channels,
      'no pattern matches a lease',
    )
  },

  'a state outlasts the tab that has set it, and the last leave removes the member': async (t, backend) => {
    const nodes = await backend.startNodes(t, 3, { presenceTimeout: 300, presenceGrace: 280 })
    const [watcher, first, second] = nodes.map(({ url }, i) => {
      const bus = connect({ ...unhurried, servers: [url], discover: false })
      t.teardown(() => bus.close())
      return bus.presence('desk', i === 0 ? {} : { member: 'ann' })
    }) as [Presence, Presence, Presence]
    const shows = (members: readonly object[]) =>
      until(JSON.stringify(members), () => isDeepStrictEqual(watcher.members, members))
    await Promise.all([first.ready, second.ready])
    await first.update({ status: 'wach' })
    await shows([{ id: 'ann', state: { status: 'wach' } }])
    await second.update({ status: 'müde' })
    await second.close()
    await shows([{ id: 'ann', state: { status: 'müde' } }])
    await first.close()
    await shows([])
    t.pass('no lease has expired, so the leaves have removed the member')
  },

  'a batch of states returns the versions that the member list shows': async (t, backend) => {
    // Without access control, one request may set the states of several members.
    const [first, second] = (await backend.startNodes(t, 2)) as Pair
    const channel = 'presence:desk'
    const members = ['ann', 'bo']
    for (const member of members) await poll(first, { channels: [channel], member })
    const { versions } = await post(second, 'publish', {
      messages: members.map((member) => ({ channel, member, state: {} })),
    })
    const listed = await until('both states', async () => {
      const list = (await poll(first, { channels: [channel] })).messages[0]?.message['members'] ?? []
      const shown = (list as { state_version?: number }[]).flatMap(({ state_version }) => state_version ?? [])
      return shown.length === 2 && shown
    })
    t.strictSame(versions, listed)
  },

  'messages of all tenants are posted in order, through a restart of the sender': async (t, backend) => {
    const endpoint = await startMessageEndpoint(t)
    const nodes = await backend.startNodes(t, 3, { ...endpoint.options, auth: 'jwt', jwtSecret, drainTimeout: 2 })
    const [sender, other] = nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1)) as Pair
    const tenants = ['main', 'a shop', 'ä'.repeat(100)]
    const token = await signToken({ sub: 'ann', publish: '*', tenants: '*' }, jwtSecret)
    const clients = tenants.map((tenant) => connect({ ...unhurried, servers: [other.url], tenant, token }))
    t.teardown(() => Promise.all(clients.map((bus) => bus.close())))
    const publishEverywhere = async (n: number, times: number): Promise<void> => {
      for (const bus of clients) await bus.publish('inbox:1', { n })
      await until(`${n} is posted`, () => tenants.every((tenant) => endpoint.seenIn(tenant).length >= times))
    }
    await publishEverywhere(1, 2)
    await until('the sender has the responses', () => sender.status().counters.webhook_messages === 3)
    await sender.close()
    await publishEverywhere(2, 3)
    for (const tenant of tenants) t.strictSame(endpoint.seenIn(tenant), ['no_position', 1, 2], tenant)
    t.strictSame([...new Set(endpoint.events.flatMap(({ sender }) => sender ?? []))], ['ann'])
  },

  'webhooks report the subscribers of all nodes, and another node takes over from the sender': async (t, backend) => {
    const endpoint = await startEndpoint(t)
    const nodes = await backend.startNodes(t, 3, { ...endpoint.options, ...quickOccupancy })
    const isSender = (node: NodeRuntime) => node.status().gauges['webhook_sender'] === 1
    const [sender, other] = nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1)) as Pair
    const subscribe = ({ url }: NodeRuntime, tenant: string, channel: string) => {
      const bus = connect({ ...unhurried, servers: [url], tenant, discover: false, onError() {} })
      t.teardown(() => bus.close())
      return bus.subscribe(channel, () => {})
    }
    subscribe(sender, 'main', 'feed:a')
    const staying = subscribe(other, 'shop', 'feed:b')
    await endpoint.shows(['main channel feed:a', 'shop channel feed:b'])
    await sender.close()
    await endpoint.shows(['shop channel feed:b'])
    await until('the other node sends', () => isSender(other))
    await staying.close()
    await endpoint.shows([])
    t.equal(endpoint.unverified, 0)
  },
}
