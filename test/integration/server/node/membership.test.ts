// Real nodes that start, restart and stop in an awkward order.
import { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { advanceClocks } from '../../../support/clock.js'
import { freePort } from '../../../support/free-port.js'
import { EventReader } from '../../../support/push-clients.js'
import { agreed, graceful, joinList, poll, publish, secret, startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const portOf = (address: string): number => Number(address.split(':').at(-1))

const readAll = (node: NodeRuntime) => poll(node, { channels: ['a'], cursor: 'earliest', timeout: 0 })

test('a restart of the first node, which has no --join, gives no gap', async (t) => {
  const options = { name: 'a', secret, peerListen: `127.0.0.1:${await freePort()}`, quorum: 2, ...graceful }
  const old = await startNode(t, options)
  const b = await startNode(t, { name: 'b', secret, join: [old.address] })
  const c = await startNode(t, { name: 'c', secret, join: [old.address] })
  await agreed([old, b, c])
  await publish(old, 'a', { n: 1 })
  const { cursor } = await readAll(old)
  await old.close()
  await publish(b, 'a', { n: 2 })
  // A node delays the gap for any unknown node that started in the last five seconds, which would hide a bug.
  advanceClocks(6000)
  const a = await startNode(t, options)
  t.equal(a.ready, false, 'it waits to be dialled')
  await agreed([a, b, c])
  const events = new EventReader(portOf(a.url), `/main/bus/events?channel=a&from=${cursor}`)
  t.teardown(() => events.close())
  const answer = await poll(a, { channels: ['a'], cursor, timeout: 0 })
  t.equal(answer.gap, undefined)
  t.strictSame(
    answer.messages.map(({ message }) => message['n']),
    [2],
  )
  t.equal((await events.events.find(({ type }) => type === 'gap' || type === 'message')).type, 'message')
})

/**
 * Starts a member with a message, and a successor that the member sees, but that cannot copy while `isStalled` is true.
 */
const startSuccessor = async (t: Test, drainTimeout: number) => {
  const old = await startNode(t, { name: 'old', secret, drainTimeout })
  await publish(old, 'a', { n: 1 })
  const next = await startNode(t, { name: 'next', secret, join: joinList(old) })
  const step = next.step.bind(next)
  const copying = { isStalled: true }
  next.step = (input) => {
    if (!copying.isStalled || input.type !== 'received' || input.message.type === 'heartbeat') step(input)
  }
  await until('the member sees its successor', () => old.status().members.length === 2)
  return { old, next, copying, reports: t.capture(old, 'report', old.report) }
}

/** Starts the member again beside its successor, and returns how many messages they have. */
const countAfterRestart = async (t: Test, next: NodeRuntime): Promise<number> => {
  await agreed([next, await startNode(t, { name: 'old', secret, join: [next.address] })])
  return (await readAll(next)).messages.length
}

test('the only member stops after its successor has copied the messages', async (t) => {
  const { old, next, copying, reports } = await startSuccessor(t, 60)
  const closed = old.close()
  copying.isStalled = false
  await closed
  t.equal(await countAfterRestart(t, next), 1)
  t.notMatch(JSON.stringify(reports().map(({ args }) => args)), 'handover_incomplete')
})

test('the only member waits beyond --drain-timeout while its successor copies a large history', async (t) => {
  const { old, next, copying } = await startSuccessor(t, 0.001)
  const status = old.status.bind(old)
  old.status = () => ({ ...status(), gauges: { retained_messages: 10_000_000 } })
  const closed = old.close()
  copying.isStalled = false
  await closed
  t.equal(await countAfterRestart(t, next), 1)
})

test('the only member warns if --drain-timeout ends before the copy', async (t) => {
  const { old, reports } = await startSuccessor(t, 2.2)
  await old.close()
  t.match(JSON.stringify(reports().map(({ args }) => args)), /handover_incomplete.*--drain-timeout/)
})

test('a member does not wait for a joining node that another member can serve', async (t) => {
  const { old, next, copying } = await startSuccessor(t, 600)
  copying.isStalled = false
  await agreed([old, next])
  const third = await startNode(t, { name: 'third', secret, join: joinList(old) })
  const step = third.step.bind(third)
  third.step = (input) => {
    if (input.type !== 'received' || input.message.type === 'heartbeat') step(input)
  }
  await until('the member sees the joining node', () => old.status().members.length === 3)
  await old.close()
  t.equal(third.ready, false)
})

test('an observer with the --url of its member is listed', async (t) => {
  const url = 'https://push.example.org'
  const member = await startNode(t, { name: 'member', secret, url })
  await startNode(t, { name: 'observer', secret, url, observe: [member.address] })
  const observers = await until('it is listed', () => member.status().observers)
  t.equal(observers[0]?.name, 'observer')
})
