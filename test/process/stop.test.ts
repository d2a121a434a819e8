import { type Test, test } from 'tap'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { carillon } from '../support/paths.js'
import { EventReader, SocketReader } from '../support/push-clients.js'
import { ask, hangUp } from '../support/request.js'
import { until } from '../support/until.js'

const program = carillon

/** Two nodes that never suspect each other. While one is paused, no publish of the other is acknowledged. */
const pair = async (t: Test, drainTimeout: number): Promise<readonly [TestProcess, TestProcess]> => {
  const flags = ['--suspect-timeout', '300', '--publish-timeout', '300', '--drain-timeout', `${drainTimeout}`]
  const cluster = await ProcessCluster.launch(3, flags, [program, program, program])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  const [one, two] = cluster.nodes
  if (!one || !two) throw new Error('no nodes')
  return [one, two]
}

const publish = (node: TestProcess) =>
  ask(node.url, 'POST', '/main/bus/publish', { channel: 'a', message: { n: 1 } }).catch(() => undefined)

const isPublishing = async (node: TestProcess): Promise<boolean> => (await node.status())?.gauges.publishing === 1

test('after SIGTERM, a pending publish gets its response, subscribers are told, and the exit status is 0', async (t) => {
  const [one, two] = await pair(t, 300)
  const poll = ask(one.url, 'POST', '/main/bus/poll', { channels: ['quiet'], timeout: 300 })
  const events = new EventReader(one.port, '/main/bus/events?channel=quiet')
  const socket = new SocketReader(one.port, '/main/bus/socket?channel=quiet')
  t.teardown(() => {
    events.close()
    socket.close()
  })
  await Promise.all([events.events.first(1), socket.opened])
  await until('all three wait', async () => (await one.status())?.gauges.subscribers === 3)
  two.pause()
  const publishing = publish(one)
  await until('it is under way', () => isPublishing(one))
  const stopped = one.stop()
  t.match(JSON.parse((await poll).text), { messages: { length: 0 }, cursor: /./ }, 'a waiting poll gets its response')
  t.equal((await ask(one.url, 'GET', '/readyz')).status, 503)
  t.match(await ask(one.url, 'POST', '/main/bus/publish', { channel: 'a', message: {} }), {
    status: 503,
    text: /draining/,
  })
  two.resume()
  const reply = await publishing
  t.match({ ...reply, text: JSON.parse(reply?.text ?? '{}') }, { status: 200, text: { replicas: 3 } })
  t.equal((await events.events.find(({ type }) => type === 'end')).type, 'end')
  t.equal((await socket.closed).code, 1001)
  t.match(await stopped, { code: 0, signal: null })
  await until('the other one knows', () => two.joined(2))
  const kept = await ask(two.url, 'POST', '/main/bus/poll', { channels: ['a'], cursor: 'earliest', timeout: 0 })
  t.match(JSON.parse(kept.text), { messages: [{ message: { n: 1 } }] })
})

test('after SIGTERM, a stuck publish does not delay the exit beyond --drain-timeout', async (t) => {
  const [one, two] = await pair(t, 1)
  two.pause()
  const publishing = publish(one)
  await until('it is under way', () => isPublishing(one))
  // The node would wait for minutes, longer than this test may take.
  t.match(await one.stop(), { code: 0, signal: null })
  t.match(await publishing, { status: 503, text: /"outcome":"unknown"/ }, 'like a publish that has timed out')
})
