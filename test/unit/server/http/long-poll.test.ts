// How a poll with several subscriptions passes them to the core, and cancels them.
import { test } from 'tap'
import type { Effect, Subscribe } from '../../../../src/core/step.js'
import type { ResultHandler } from '../../../../src/server/http/node-handle.js'
import { empty } from '../../../support/fake-node.js'
import { get, openPort, poll, post, rest } from './in-memory.js'

const subscriptions = [...'abc'].map((channel, subscription) => ({ subscription, channels: [channel] }))
const request = post('/main/bus/poll', { subscriptions })
const tell = (input: Subscribe | undefined, effect: object): void =>
  (input?.subscriber as ResultHandler | undefined)?.settle(effect as Effect)
const describe = ({ channels, waitMs }: Subscribe): string => `${channels} ${waitMs}`

test('after one result, the other subscriptions are read without waiting, unless they have a result due', async (t) => {
  const { node, connect } = openPort(t)
  const socket = await connect().send(request)
  const [a, b, c] = node.polls as [Subscribe, Subscribe, Subscribe]
  t.strictSame(
    node.polls.map(({ subscriber }) => subscriber.headBytes),
    [request.indexOf('{'), 0, 0],
  )
  for (const { subscriber } of [b, c]) subscriber.subscription = {}
  b.subscriber.subscription = undefined
  node.waiting.clear()
  node.inputs.length = 0
  for (const _ of [1, 2]) tell(a, { type: 'page', delivery: empty })
  await rest()
  t.strictSame(node.polls.map(describe), ['c 0'])
  t.strictSame(socket.statuses, [])
  tell(b, { type: 'page', delivery: empty })
  await rest()
  t.strictSame(socket.statuses, [200])
  t.equal(node.inputs.length, 1, 'nothing is left to cancel')
})

test('subscriptions that are postponed together are all asked again', async (t) => {
  const { node, connect } = openPort(t)
  await connect().send(request)
  for (const input of node.polls) tell(input, { type: 'deferred' })
  await rest()
  t.strictSame(node.polls.slice(3).map(describe).sort(), ['a 30000', 'b 30000', 'c 30000'])
})

for (const [costMs, count] of [
  [0, 3],
  [1, 1],
] as const)
  test(`of subscriptions that cost ${costMs} ms, one turn takes ${count}, and only those are cancelled`, async (t) => {
    const { node, connect, clock } = openPort(t)
    const socket = connect()
    node.onStep = () => {
      clock.ms += costMs
      socket.destroy()
    }
    await socket.send(request)
    t.strictSame(
      node.inputs.map(({ type }) => type),
      ['subscribe', 'cancel'].flatMap((type) => Array(count).fill(type)),
    )
  })

test('a client with too many unread responses may poll only while the node has time', async (t) => {
  const { server, connect } = openPort(t)
  server.connections.socketBuffers.isBacklogged = () => true
  const [first, second] = [connect(), connect()]
  t.strictSame((await first.send(poll())).statuses, [])
  await second.send(get('/livez'))
  server.context.workQueue.defer(() => {})
  t.match((await second.send(poll())).text, /outbound_total_bytes/)
})
