// Polls of Tryton clients without a message id, on the mesh. test/interop/jetstream runs the same on JetStream.
import { test } from 'tap'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { joinList, publish, secret, startNode, type TestOptions } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { checkFirstPoll, firstPollOptions, pollBus, positionResponse, publishOld } from './first-poll.js'

const options = { ...firstPollOptions, secret }

const readers = {
  'a member': (writer) => ({ join: joinList(writer) }),
  'an observer': (writer) => ({ observe: [writer.address] }),
} satisfies Record<string, (writer: NodeRuntime) => TestOptions>

for (const [kind, peersOf] of Object.entries(readers)) {
  test(`a client without an id gets recent messages at ${kind}, and a chat repeats no popup`, async (t) => {
    const writer = await startNode(t, options)
    await checkFirstPoll(t, writer, () => startNode(t, { ...options, ...peersOf(writer) }))
  })
}

test('a gap before a skipped popup is reported with the next message', async (t) => {
  const node = await startNode(t, { ...options, retentionCount: 1 })
  const channels = ['client:a', 'chat:x', 'chat:y']
  await publishOld(node, ['chat:x 0', 'client:a 1', 'client:a 2', 'chat:y 3'])
  const { message } = await pollBus(node, channels)
  t.match(await pollBus(node, channels, message.message_id), { message: { title: 'chat:y 3' }, gap: true })
})

test('a gap before a skipped popup is reported with the position, if no message follows', async (t) => {
  const node = await startNode(t, { ...options, retentionCount: 1 })
  await publishOld(node, ['notification:5 0', 'client:a 1', 'client:a 2'])
  t.match(await pollBus(node, ['notification:5', 'client:a', 'chat:x']), { ...positionResponse, gap: true })
})

test('a poll waits for a message for positionWaitMs, before it gets a position', async (t) => {
  const node = await startNode(t, { limits: { http: { positionWaitMs: 600_000 } } })
  const waiting = pollBus(node, ['client:a', 'chat:x'])
  await until('it waits', () => node.status().gauges['subscribers'] === 1)
  await publish(node, 'client:a', { title: 'new' })
  t.equal((await waiting).message.title, 'new')
})

test('only a poll with a chat and without an id gets a position', async (t) => {
  const node = await startNode(t, { longPollTimeout: 0.1 })
  const { message } = await pollBus(node, ['chat:x'])
  const empty = { channel: null, message: null }
  t.strictSame(await pollBus(node, ['client:a']), empty)
  t.strictSame(await pollBus(node, ['chat:x'], message.message_id), empty)
  t.strictSame(await pollBus(node, ['chat:x'], `${message.message_id}@1`), empty)
})

test('a cutoff from a node whose clock is ahead hides no new popup', async (t) => {
  const node = await startNode(t, { limits: { http: { chatPopupWindowMs: 600_000 } } })
  await publish(node, 'chat:x', { title: 'first' })
  await publish(node, 'client:a', { title: 'popup' })
  await publish(node, 'chat:x', { title: 'last' })
  const channels = ['client:a', 'chat:x']
  const { message } = await pollBus(node, channels)
  const next = await pollBus(node, channels, `${message.message_id}@${Date.now() + 3_600_000}`)
  t.equal(next.message.title, 'popup')
})
