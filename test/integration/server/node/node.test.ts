// The life cycle of real nodes: joining, secrets, options and shutdown.
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import type { Effect } from '../../../../src/core/step.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { compare } from '../../../support/compare.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { ask, type Reply } from '../../../support/request.js'
import {
  agreed,
  embed,
  graceful,
  joinList,
  namesInView,
  poll,
  publish,
  reload,
  secret,
  startNode,
  startNodes,
  statusOf,
} from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const secretFile = async (t: Test, text: string): Promise<string> => {
  const folder = await mkdtemp(join(tmpdir(), 'carillon-'))
  t.teardown(() => rm(folder, { recursive: true }))
  const file = join(folder, 'secret')
  await writeFile(file, text)
  return file
}

test('three nodes find each other, and each returns the messages of the others', async (t) => {
  const nodes = await startNodes(t, 3)
  const [one, two, three] = nodes as [NodeRuntime, NodeRuntime, NodeRuntime]
  for (const node of nodes) {
    t.equal((await ask(node.url, 'GET', '/readyz')).status, 200)
    t.match(node.url, /^http:\/\/127\.0\.0\.1:[1-9]\d*$/)
    t.match(node.address, /^127\.0\.0\.1:[1-9]\d*$/)
  }
  const { cursor } = await poll(two, { channels: ['a'], timeout: 0 })
  const waiting = poll(two, { channels: ['a'], cursor, timeout: 300 })
  await until('it waits', async () => (await statusOf(two)).gauges.subscribers === 1)
  const reply = await publish(one, 'a', { text: 'hi' })
  t.match(JSON.parse(reply.text), { replicas: 3, message_id: /./ })
  const batch = await waiting
  t.match(batch.messages, [{ channel: 'a', message: { text: 'hi' } }])
  t.strictSame(
    (await poll(three, { channels: ['a'], cursor })).messages,
    batch.messages,
    'a cursor from one node is valid at another',
  )
  t.strictSame((await poll(one, { channels: ['a'], cursor: batch.cursor, timeout: 0 })).messages, [])
})

test('close() answers waiting polls, finishes publishes and tells the other nodes', async (t) => {
  const nodes = await startNodes(t, 3, graceful)
  const [one, ...others] = nodes as [NodeRuntime, NodeRuntime, NodeRuntime]
  const waiting = Array.from({ length: 20 }, () => poll(one, { channels: ['quiet'], timeout: 300 }))
  await until('all wait', async () => (await statusOf(one)).gauges.subscribers === 20)
  let answered = 0
  const publishes = Array.from({ length: 200 }, async (_, n): Promise<Reply | undefined> => {
    const reply = await ask(one.url, 'POST', '/main/bus/publish', { channel: 'busy', message: { n } }).catch(
      () => undefined,
    )
    answered++
    return reply
  })
  await until('it is busy', () => answered > 0)
  const closed = one.close()
  t.match({ ready: one.ready, draining: one.draining }, { ready: false, draining: true })
  for (const batch of await Promise.all(waiting)) t.match(batch, { messages: { length: 0 }, cursor: /./ })
  const replies = await Promise.all(publishes)
  await closed
  const accepted = replies.flatMap((reply, n) => (reply?.status === 200 ? [n] : []))
  const refused = replies.filter((reply) => reply && reply.status !== 200)
  compare(t, accepted.length, '>', 0)
  t.ok(
    refused.every((reply) => reply?.status === 503 && !reply.text.includes('unknown')),
    'the other publishes are refused, with a known outcome',
  )
  await agreed(others)
  const { messages } = await poll(others[0] as NodeRuntime, { channels: ['busy'], cursor: 'earliest', limit: 1000 })
  t.strictSame(messages.map(({ message }) => message.n).sort(), [...accepted].sort(), 'as many as were acknowledged')
  await t.rejects(ask(one.url, 'GET', '/livez'), 'nobody listens any more')
})

test('long messages are returned unchanged after the read buffer was reused', async (t) => {
  const node = await startNode(t)
  const connections = await Promise.all([1, 2, 3].map(() => RawConnection.open(Number(new URL(node.url).port))))
  t.teardown(() => {
    for (const connection of connections) connection.close()
  })
  const sizes = [10, 500, 600, 2000, 4100, 16_384, 70_000, 262_144, 300_000]
  const sent: object[] = []
  for (const [round, size] of [...sizes, ...sizes].entries())
    for (const [i, connection] of connections.entries()) {
      const message = { i, round, text: `${'é\\"'.repeat(i)}${String.fromCharCode(97 + round + i).repeat(size)}` }
      sent.push(message)
      connection.send('POST', '/main/bus/publish', JSON.stringify({ channel: `c${i}`, message }))
      if (round % 2 === 0) t.equal((await connection.reply()).status, 200)
    }
  for (const connection of connections)
    for (let n = 0; n < sizes.length; n++) t.equal((await connection.reply()).status, 200)
  const got: object[] = []
  for (const channel of ['c0', 'c1', 'c2']) {
    let cursor = 'earliest'
    for (let count = 0; count < 2 * sizes.length;) {
      const batch = await poll(node, { channels: [channel], cursor, timeout: 5 })
      for (const { message } of batch.messages) got.push({ i: message.i, round: message.round, text: message.text })
      count += batch.messages.length
      cursor = batch.cursor
    }
  }
  const ordered = (list: readonly object[]): string[] => list.map((each) => JSON.stringify(each)).sort()
  t.equal(ordered(got).join(), ordered(sent).join())
})

test('close() finishes a publish that the node has accepted', async (t) => {
  const [one, two] = (await startNodes(t, 3, graceful)) as [NodeRuntime, NodeRuntime]
  const outcomes: unknown[] = []
  const publisher = { settle: (effect: unknown) => outcomes.push(effect) }
  const message = { tenant: 'main', channel: 'a', head: '', tail: '"n":1}' }
  one.step({ type: 'publish', publisher, messages: [message], minReplicas: 1 })
  t.strictSame(outcomes, [], 'the others have not confirmed it yet')
  await one.close()
  t.match(outcomes, [{ type: 'published', outcome: { ok: true, replicas: 3 } }])
  t.match((await poll(two, { channels: ['a'], cursor: 'earliest' })).messages, [{ message: { n: 1 } }])
})

test('close() may be called again, and releases both ports', async (t) => {
  const node = await startNode(t)
  const { address, url } = node
  await Promise.all([node.close(), node.close()])
  await node.close()
  t.equal(node.ready, false)
  const listen = new URL(url).host
  const next = await startNode(t, { listen, peerListen: address })
  t.equal(next.url, url, 'both ports are free again')
})

test('a port in use is an error that names it, and the other port is released', async (t) => {
  const node = await startNode(t)
  const inUse = new URL(node.url).host
  const port = Number(new URL(node.url).port)
  await t.rejects(embed(t, { listen: inUse, peerListen: '127.0.0.1:0' }), {
    code: 'EADDRINUSE',
    port,
    message: new RegExp(inUse),
  })
  const other = await startNode(t)
  const free = new URL(other.url).host
  await other.close()
  const peerListen = node.address
  await t.rejects(embed(t, { listen: free, peerListen }), { code: 'EADDRINUSE' })
  t.equal((await startNode(t, { listen: free })).ready, true)
})

test('a node with another secret or cluster name cannot join', async (t) => {
  const [one, two] = (await startNodes(t, 2)) as [NodeRuntime, NodeRuntime]
  const join = [one.address, two.address]
  const outsiders = await Promise.all([
    startNode(t, {
      name: 'wrong secret',
      secret: 'this is not the secret of the cluster',
      join,
      limits: { core: { bootstrapMs: 500 } },
    }),
    startNode(t, { name: 'wrong cluster', secret, cluster: 'other', join, limits: { core: { bootstrapMs: 500 } } }),
    startNode(t, { name: 'no secret', join, limits: { core: { bootstrapMs: 500 } } }),
  ])
  await publish(one, 'a', { n: 1 })
  for (const outsider of outsiders) {
    await until('it knows why', () => outsider.status().refusals?.length === join.length)
    t.notOk(outsider.ready, `${outsider.name}: it founds no cluster beside the first`)
    t.strictSame(namesInView(outsider), [outsider.name], 'alone')
  }
  for (const node of [one, two]) {
    t.strictSame(namesInView(node), ['node-1', 'node-2'])
    t.equal(node.status().members.length, 2, 'they are not even known')
  }
})

test("nodes join if they accept each other's secrets", async (t) => {
  const [old, current] = ['the secret that counted last year', 'the secret that counts this year']
  const both = await secretFile(t, `${current}\n\n  ${old}\n`)
  const one = await startNode(t, { name: 'node-1', secretFile: await secretFile(t, `${old}\n${current}`) })
  const two = await startNode(t, { name: 'node-2', secretFile: both, join: joinList(one) })
  t.ok(await agreed([one, two]))
  const three = await startNode(t, { name: 'node-3', secret: old, join: joinList(two) })
  t.ok(await agreed([one, two, three]))
})

test('the view does not change while nodes rotate their secret', async (t) => {
  const [old, current] = ['the secret that counted last year', 'the secret that counts this year']
  const file = await secretFile(t, old)
  const one = await startNode(t, { name: 'node-1', secretFile: file })
  const two = await startNode(t, { name: 'node-2', secretFile: file, join: joinList(one) })
  await agreed([one, two])
  const turn = async (node: NodeRuntime, secrets: string): Promise<void> => {
    await writeFile(file, secrets)
    await reload(node, { name: node.name, secretFile: file })
  }
  const steps = [`${old}\n${current}`, `${current}\n${old}`, current]
  for (const secrets of steps) {
    const { view } = one.status()
    for (const node of [one, two]) {
      await turn(node, secrets)
      t.match(JSON.parse((await publish(node, 'a', { secrets })).text), { replicas: 2 }, 'also between the two')
    }
    t.strictSame(one.status().view, view)
    const by = secrets.split('\n')[0] ?? ''
    const guest = await startNode(t, { name: `with ${by} of ${secrets.length}`, secret: by, join: joinList(two) })
    await agreed([one, two, guest])
    await guest.close()
    await agreed([one, two])
  }
  const late = await startNode(t, {
    name: 'late',
    secret: old,
    join: joinList(one),
    limits: { core: { bootstrapMs: 300 } },
  })
  await until('it knows why', () => late.status().refusals?.length === 1)
  t.strictSame(namesInView(late), ['late'])
  t.strictSame(namesInView(one), ['node-1', 'node-2'])
  t.equal((await poll(one, { channels: ['a'], cursor: 'earliest' })).messages.length, 2 * steps.length)
})

test('the limits in the options of a node apply to requests', async (t) => {
  const limits = {
    http: { maxMessagesPerRequest: 2, maxChannelsPerRequest: 2, maxPollLimit: 3 },
    core: { maxSubscribers: 1 },
  }
  const node = await startNode(t, {
    maxMessageBytes: 1024,
    longPollTimeout: 0.1,
    corsOrigin: ['https://a'],
    retentionCount: 1,
    limits,
  })
  const message = { channel: 'a', message: {} }
  const post = (path: string, body: unknown): Promise<Reply> => ask(node.url, 'POST', path, body)
  const rows: readonly (readonly [path: string, body: object, status: number, text: RegExp])[] = [
    ['/main/bus/publish', { channel: 'a', message: { text: 'x'.repeat(1024) } }, 413, /too_large/],
    ['/main/bus/publish', { messages: [message, message, message] }, 400, /at most 2/],
    ['/main/bus/poll', { channels: ['a', 'b', 'c'] }, 400, /at most 2 channels/],
    ['/main/bus/poll', { channels: ['a'], limit: 4 }, 400, /limit/],
    ['/main/bus', { channels: ['a'], last_message: null }, 200, /"message":null/],
    ['/main/bus/publish', { messages: [message, message] }, 200, /message_ids/],
    ['/main/bus/poll', { channels: ['a'], cursor: 'earliest' }, 200, /^\{"messages":\[\{[^[\]{]*\{[^{]*\],/],
  ]
  for (const [path, body, status, text] of rows) {
    const reply = await post(path, body)
    t.equal(reply.status, status, reply.text)
    t.match(reply.text, text)
  }
})

test('a poll without a limit gets no more than the largest limit', async (t) => {
  const node = await startNode(t, { limits: { http: { maxPollLimit: 2 } } })
  for (const n of [1, 2, 3]) await publish(node, 'a', { n })
  t.equal((await poll(node, { channels: ['a'], cursor: 'earliest' })).messages.length, 2)
})

test('a message of the maximum size is replicated', async (t) => {
  const size = 7 * 2 ** 20
  const [one, two] = (await startNodes(t, 2, { maxMessageBytes: 8 * 2 ** 20 })) as [NodeRuntime, NodeRuntime]
  const text = 'x'.repeat(size)
  const reply = await publish(one, 'a', { text })
  t.match(JSON.parse(reply.text), { replicas: 2 })
  const { messages } = await poll(two, { channels: ['a'], cursor: 'earliest' })
  t.equal(messages[0]?.message.text, text)
})

test('the status of a node counts a confirmed message that nobody waits for there', async (t) => {
  const [one, two] = (await startNodes(t, 2)) as [NodeRuntime, NodeRuntime]
  const counts = []
  for (let i = 1; i <= 20; i++) {
    await publish(one, 'a', { i })
    counts.push((two.status().gauges.retained_messages ?? 0) - i)
  }
  t.strictSame(new Set(counts), new Set([0]))
})

test('reading the status runs no timers, so it cannot end a request that the reader is responding to', async (t) => {
  const node = await startNode(t)
  const results: string[] = []
  const subscriber = { principal: undefined, settle: ({ type }: Effect) => results.push(type) }
  node.step({ type: 'subscribe', subscriber, tenant: 'main', channels: ['a'], from: 'now', limit: 1, waitMs: 1 })
  // Let the poll time out while the event loop is blocked.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200)
  node.status()
  t.strictSame(results, [])
  await until('the timeout of the poll', () => results.includes('page'))
})
