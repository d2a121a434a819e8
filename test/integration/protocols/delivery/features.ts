import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { test } from 'tap'
import { signToken, type TokenClaims } from '../../../../src/auth/sign-token.js'
import { connect, type Presence, type TransportName } from '../../../../src/client/index.js'
import { userBytes } from '../../../../src/http/names.js'
import type { NodeRuntime } from '../../../../src/node/node.js'
import { ask } from '../../../support/request.js'
import { until } from '../../../support/until.js'
import type { Ground } from './contract.js'

interface Page {
  readonly messages: readonly { channel: string; channels?: string[]; message: { [member: string]: unknown } }[]
  readonly cursor: string
  readonly gap?: true
  readonly more?: true
}

const post = async (node: NodeRuntime, action: string, body: object) => {
  const { status, text } = await ask(node.url, 'POST', `/main/bus/${action}`, body)
  if (status !== 200) throw new Error(`${action}: ${text}`)
  return JSON.parse(text)
}

const poll = (node: NodeRuntime, body: object): Promise<Page> => post(node, 'poll', { timeout: 0, ...body })

/** Publishes the numbers from `first` on, one to each channel. */
const send = (node: NodeRuntime, channels: readonly string[], first = 0): Promise<unknown> =>
  post(node, 'publish', { messages: channels.map((channel, i) => ({ channel, message: { n: first + i } })) })

const times = (count: number, channel: string): string[] => Array.from({ length: count }, () => channel)

/** Reads page after page up to the present. */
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

/** Checks patterns, `last`, `ttl`, messages on several channels and presence on this log. */
export const hasFeatures = (ground: Ground): void => {
  test('a pattern gives history and then new channels, at any node', async (t) => {
    const [one, two] = (await ground.startNodes(t, 2, {})) as [NodeRuntime, NodeRuntime]
    await send(one, ['orders.1', 'other', 'orders.2', 'orders.1'])
    const history = await readAll(one, { patterns: ['orders.*'], channels: ['orders.1'], cursor: 'earliest', limit: 2 })
    t.match(history, { numbers: [0, 2, 3], gaps: { length: 0 } })
    const waiting = poll(two, { patterns: ['*.3'], cursor: history.cursor, timeout: 20 })
    await send(one, ['other', 'orders.3'], 4)
    t.match((await waiting).messages, { length: 1, 0: { channel: 'orders.3', message: { n: 5 } } })
  })

  test('a pattern has the messages and the gaps of its channels, also beyond the rings', async (t) => {
    const node = await ground.alone(t, { retentionCount: 3 })
    const { cursor } = await poll(node, { channels: ['a'] })
    await send(node, ['a.quiet', 'a.quiet', 'a.quiet'])
    for (let n = 3; n < 12; n++) await send(node, ['a.busy'], n)
    for (const from of [cursor, 'earliest']) {
      const byName = await readAll(node, { channels: ['a.quiet', 'a.busy'], cursor: from, limit: 1 })
      t.strictSame(await readAll(node, { patterns: ['a.*'], cursor: from, limit: 1 }), byName)
      t.strictSame(
        byName.gaps,
        byName.numbers.length === 12 ? [] : [0],
        'a loss is told on the first page, and only there',
      )
    }
  })

  test('earliest says when the beginning is gone', async (t) => {
    const node = await ground.alone(t, { retentionCount: 2 })
    for (let n = 0; n < 5; n++) await send(node, ['answer'], n)
    await ground.forget(node, 2)
    const read = () => readAll(node, { channels: ['answer'], cursor: 'earliest', limit: 1 })
    await until('the log has dropped them', async () => (await read()).gaps.length > 0)
    t.match(await read(), { numbers: [3, 4], gaps: { length: 1, 0: 0 } })
    await send(node, ['new'])
    t.strictSame((await readAll(node, { channels: ['new'], cursor: 'earliest' })).gaps, [], 'other channels are whole')
  })

  test('last, and retention by pattern', async (t) => {
    const node = await ground.alone(t, { retentionCount: 3, channelRetention: ['state:*=newest', 'long=100'] })
    const { cursor } = await poll(node, { channels: ['a'] })
    await send(node, ['a', 'b', 'a', 'a', 'state:x', 'state:y', 'state:x'])
    t.strictSame((await readAll(node, { channels: ['a', 'b'], cursor: 'last' })).numbers, [1, 3])
    t.strictSame((await readAll(node, { channels: ['a', 'b'], cursor: 'last:2' })).numbers, [1, 2, 3])
    for (const from of [cursor, 'earliest', 'last:5'])
      t.match(await readAll(node, { patterns: ['state:*'], cursor: from }), { numbers: [5, 6], gaps: { length: 0 } })
    await send(node, times(50, 'long'))
    t.equal((await readAll(node, { channels: ['long'], cursor: 'last:99' })).numbers.length, 50)
  })

  test('last with seconds starts at the messages of that time', async (t) => {
    const node = await ground.alone(t, {})
    await send(node, ['a.1', 'a.2'])
    await sleep(1100)
    const read = async (cursor: string) => (await readAll(node, { patterns: ['a.*'], cursor, limit: 2 })).numbers
    t.strictSame(await read('last:1s'), [])
    await send(node, ['a.2', 'b', 'a.1'], 2)
    t.strictSame(await read('last:600s'), [0, 1, 2, 4])
  })

  test('a message on several channels comes once, with the channels that the subscriber follows', async (t) => {
    const [one, two] = (await ground.startNodes(t, 2, { retentionCount: 1 })) as [NodeRuntime, NodeRuntime]
    const { cursor } = await poll(two, { channels: ['a'] })
    const first = await post(one, 'publish', { channels: ['c', 'a', 'b'], message: {}, key: 'k' })
    const again = await post(one, 'publish', { channels: ['a', 'b', 'c', 'a'], message: {}, key: 'k' })
    t.match(again, { message_id: first.message_id, duplicate: true })
    await t.rejects(post(one, 'publish', { channels: ['a', 'b'], message: {}, key: 'k' }), /key_conflict/)
    const message = { message_id: first.message_id }
    const read = async (body: object) => (await poll(two, { cursor, timeout: 20, ...body })).messages
    t.strictSame(await read({ channels: ['c', 'b', 'x'] }), [{ channel: 'b', channels: ['b', 'c'], message }])
    t.strictSame(await read({ patterns: ['c*'], channels: ['c'] }), [{ channel: 'c', message }])
    await send(two, ['a'])
    t.strictSame(
      await read({ channels: ['b'] }),
      [{ channel: 'b', message }],
      'a busy channel evicts its own copy only',
    )
  })

  test('nobody gets a message after its time to live, and that is no gap', async (t) => {
    const node = await ground.alone(t, { retentionCount: 2 })
    const { cursor } = await poll(node, { channels: ['typing'] })
    await post(node, 'publish', { channel: 'typing', message: { n: 0 }, ttl: 0.05 })
    // The third message pushes this one out. That would be a loss if its time were not over.
    await sleep(100)
    await post(node, 'publish', { channel: 'typing', message: { n: 1 }, ttl: 600 })
    await post(node, 'publish', { channel: 'typing', message: { n: 2 }, ttl: 0.05 })
    await sleep(60)
    for (const from of [cursor, 'earliest', 'last'])
      t.match(await readAll(node, { channels: ['typing'], cursor: from }), {
        numbers: { length: 1, 0: 1 },
        gaps: { length: 0 },
      })
  })

  test('members of different nodes are in one list, and leave when they stop polling', async (t) => {
    const nodes = (await ground.startNodes(t, 3, { presenceTimeout: 3, presenceGrace: 1 })) as [
      NodeRuntime,
      NodeRuntime,
      NodeRuntime,
    ]
    const channels = ['presence:room']
    const present = [{ member: 'ann', info: { mood: 'fröhlich' } }, { member: 'bø' }]
    const listed = async (count: number) => {
      await Promise.all(present.map((who, i) => poll(nodes[i + 1] as NodeRuntime, { channels, ...who })))
      const { messages } = await poll(nodes[0], { channels })
      return messages[0]?.message['count'] === count ? messages[0].message : undefined
    }
    const both = await until('both are listed', () => listed(2))
    t.strictSame(both['members'], [{ id: 'ann', info: { mood: 'fröhlich' } }, { id: 'bø' }])
    present.pop()
    t.match(await until('one has left', () => listed(1)), { members: [{ id: 'ann' }], left: ['bø'] })
    const all = await poll(nodes[1], { patterns: ['*'], cursor: 'earliest' })
    t.strictSame(
      all.messages.map(({ channel }) => channel),
      channels,
      'no pattern sees a lease',
    )
  })

  test('a state outlasts the tab that has set it, and the last leave removes the member', async (t) => {
    const nodes = await ground.startNodes(t, 3, { presenceTimeout: 300, presenceGrace: 280 })
    const [watcher, first, second] = nodes.map(({ url }, i) => {
      const bus = connect({ servers: [url], discover: false })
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
    t.pass('no lease has ended, so the leaves have removed the member')
  })

  test('the id of a state is the version that lists show', async (t) => {
    const [first, second] = (await ground.startNodes(t, 2, {})) as [NodeRuntime, NodeRuntime]
    const channel = 'presence:desk'
    const members = ['ann', 'bo']
    for (const member of members) await poll(first, { channels: [channel], member })
    const messages = members.map((member) => ({ channel, member, state: {} }))
    const { text } = await ask(second.url, 'POST', '/main/bus/publish', { messages })
    const versions = await until('both states', async () => {
      const list = (await poll(first, { channels: [channel] })).messages[0]?.message['members'] ?? []
      const shown = (list as { state_version?: number }[]).flatMap(({ state_version }) => state_version ?? [])
      return shown.length === 2 && shown
    })
    t.strictSame(JSON.parse(text).versions, versions)
  })

  test('a token with the claim sender names its user on every transport, and nobody else can', async (t) => {
    const jwtSecret = 'k'.repeat(32)
    const [one, two] = (await ground.startNodes(t, 2, { auth: 'jwt', jwtSecret })) as [NodeRuntime, NodeRuntime]
    const clientOf = (node: NodeRuntime, claims: TokenClaims, transport?: TransportName) => {
      const token = () => signToken({ publish: '*', subscribe: '*', ...claims }, jwtSecret)
      const bus = connect({ servers: [node.url], token, transport, discover: false })
      t.teardown(() => bus.close())
      return bus
    }
    const post = async (path: string, claims: TokenClaims, body: object) => {
      const authorization = `Bearer ${await signToken({ publish: '*', subscribe: '*', ...claims }, jwtSecret)}`
      const headers = { authorization, 'content-type': 'application/json' }
      const response = await fetch(`${one.url}/main/bus${path}`, {
        method: 'POST',
        headers,
        body: JSON.stringify(body),
      })
      return { status: response.status, text: await response.text() }
    }
    const sub = 'Zoë "z" \\ 🙂'
    const traceparent = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'
    await clientOf(one, { sub, sender: true }).publish('a', {})
    await clientOf(one, { sub, sender: true }).publish(['a', 'b'], {}, { traceparent })
    await post('/publish', { sub: 'eve' }, { channel: 'a', sender: 'ann', message: { sender: 'ann' } })
    await post('/publish', { sub: 'eve', sender: true }, { channel: 'a', sender: 'ann', message: {} })
    for (const transport of ['ws', 'sse', 'poll'] as const) {
      const bus = clientOf(two, { sub: 'reader' }, transport)
      const read = async () => (await bus.history('a')).messages
      await until('all messages', async () => (await read()).length === 4)
      t.strictSame(
        (await read()).map(({ sender }) => sender),
        [sub, sub, undefined, 'eve'],
        transport,
      )
    }
    t.notMatch((await post('', {}, { channels: ['a'], last_message: null })).text, /sender|Zo/, 'not for Tryton')
    for (const claims of [{}, { sub: 'x'.repeat(userBytes + 1) }])
      t.match(await post('/publish', { ...claims, sender: true }, {}), {
        status: 401,
        text: /sender needs a claim sub|claim sub must have 1 to/,
      })
  })
}
