// How each transport accepts and delivers a W3C trace context.
import { test } from 'tap'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { EventReader, SocketReader } from '../../../../support/push-clients.js'
import { expectStatus } from '../../../../support/request.js'
import { agreed, poll, secret, startNode, startNodes } from '../../../../support/test-nodes.js'
import { wideWindow } from './contract.js'

const trace = (n: number): string => `00-4bf92f3577b34da6a3ce929d0e0e473${n}-00f067aa0ba902b7-01`

const post = async (node: NodeRuntime, path: string, body: object, headers: { [name: string]: string } = {}) => {
  const given = {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', ...headers },
    body: JSON.stringify(body),
  }
  const response = await expectStatus(fetch(`${node.url}/main/bus${path}`, given))
  return await response.text()
}

test('a trace context arrives with its message on every node and transport', async (t) => {
  const [one, two] = (await startNodes(t, 2, { limits: { http: wideWindow } })) as [NodeRuntime, NodeRuntime]
  const port = Number(new URL(two.url).port)
  const events = new EventReader(port, '/main/bus/events?channel=a')
  const socket = new SocketReader(port, '/main/bus/socket?channel=a')
  const publishing = new SocketReader(Number(new URL(one.url).port), '/main/bus/socket')
  t.teardown(() => {
    for (const reader of [events, socket, publishing]) reader.close()
  })
  await Promise.all([events.events.first(1), socket.frames.first(1)])
  const message = (n: number) => ({ channel: 'a', message: { n } })
  const header = { traceparent: trace(1) }
  await post(one, '/publish', message(1), header)
  await post(one, '/publish', { messages: [message(2), { ...message(3), traceparent: trace(3) }] }, header)
  await post(one, '/publish', { ...message(4), traceparent: trace(4) }, header)
  await post(one, '/publish', { ...message(5), traceparent: 'nonsense' })
  await post(one, '/publish', { ...message(6), traceparent: 6 }, { traceparent: trace(6).toUpperCase() })
  await post(one, '/publish', { ...message(7), traceparent: 'nonsense' }, header)
  await publishing.send({ type: 'publish', id: 1, ...message(8), traceparent: trace(8) })
  await publishing.frames.first(1)
  await post(one, '/notify', { title: 'x', user: 'a' }, header)

  const traces = [trace(1), trace(1), trace(3), trace(4), undefined, undefined, trace(1), trace(8)]
  const { messages } = await poll(two, { channels: ['a'], cursor: 'earliest' })
  const given = messages as readonly { readonly traceparent?: string; readonly message: object }[]
  t.strictSame(
    given.map(({ traceparent }) => traceparent),
    traces,
    'poll',
  )
  t.strictSame(
    given.map(({ message }) => Object.keys(message)),
    traces.map(() => ['message_id', 'n']),
    'not in the message',
  )
  const [, ...shown] = await events.events.first(9)
  t.strictSame(
    shown.map(({ data }) => JSON.parse(data).traceparent),
    traces,
    'events',
  )
  const [, ...frames] = await socket.frames.first(9)
  t.strictSame(
    frames.map(({ traceparent }) => traceparent),
    traces,
    'frames',
  )
  const [notified] = (await poll(two, { channels: ['user:a'], cursor: 'earliest' })).messages
  t.match(notified, { traceparent: trace(1), message: { title: 'x' } })
  const tryton = await post(two, '', { channels: ['a'], last_message: null })
  t.match(tryton, /^\{"channel":"a","message":\{"message_id":"[^"]+","n":1\}\}$/, 'Tryton gets no trace context')

  const three = await startNode(t, { name: 'node-3', secret, join: [one.address] })
  await agreed([one, two, three])
  const copied = (await poll(three, { channels: ['a'], cursor: 'earliest' })).messages
  t.strictSame(copied, messages, 'a node that joins receives the trace contexts too')
})
