// Exceptions are planted in the core. One in ordering or membership stops its node; one from a message stops none.
import { type Test, test } from 'tap'
import { Channel } from '../../../../src/core/channels/channel.js'
import { RingBuffer } from '../../../../src/core/channels/ring-buffer.js'
import { DeliveryBuilder } from '../../../../src/core/delivery/delivery-builder.js'
import { DirectPush } from '../../../../src/core/delivery/direct-push.js'
import { Arena } from '../../../../src/core/log/arena.js'
import { Entry } from '../../../../src/core/log/record-store.js'
import { Gossip } from '../../../../src/core/mesh/gossip.js'
import { Channels } from '../../../../src/core/retention/channels.js'
import { ask } from '../../../support/request.js'
import { agreed, joinList, poll, publish, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { once, plant } from '../../../unit/server/node/plant.js'

const isPoison = (value: unknown): boolean => (value instanceof Entry ? value.tail : String(value)).includes('poison')

test('an exception in membership stops that node, and the others continue', async (t) => {
  const nodes = await startNodes(t, 3, { drainTimeout: 60 })
  plant(t, Gossip.prototype, 'receive', once())
  const [why, failed] = await Promise.race(nodes.map(async (node) => [await node.failed, node] as const))
  t.match(why, /a bug in Carillon.*planted/)
  t.equal((await ask(failed.url, 'GET', '/readyz')).status, 503)
  await failed.close()
  const others = nodes.filter((node) => node !== failed)
  await agreed(others)
  t.match(JSON.parse((await publish(others[0] ?? failed, 'a', {})).text), { replicas: 2 })
})

const poisons: { readonly [where: string]: (t: Test) => void } = {
  'when it is stored': (t) => plant(t, Arena.prototype, 'store', (_, [, tail]) => isPoison(tail)),
  'when it is sent to the peers': (t) => plant(t, Entry.prototype, 'borrow', isPoison),
  'before it is retained': (t) => plant(t, Channels.prototype, 'retain', (_, [run]) => (run as Entry[]).some(isPoison)),
  'half-way into its ring': (t) => plant(t, RingBuffer.prototype, 'push', (_, [entry]) => isPoison(entry), 'after'),
}

for (const [where, plantPoison] of Object.entries(poisons))
  test(`a message that throws ${where} fails its publish and gives a gap, at members and observers`, async (t) => {
    const members = await startNodes(t, 3)
    const [first] = members
    if (!first) return
    const observer = await startNode(t, { name: 'observer', secret, observe: [first.address] })
    await until('the observer is ready', () => observer.ready)
    const { cursor } = await poll(first, { channels: ['a'], timeout: 0 })
    plantPoison(t)
    for (const node of [first, observer]) {
      const { status, text } = await ask(node.url, 'POST', '/main/bus/publish', {
        channel: 'a',
        message: { poison: 1 },
        key: 'k',
      })
      t.match([status, JSON.parse(text)], [500, { error: { code: 'internal' } }], 'its key is not taken either')
    }
    await publish(first, 'a', { n: 1 })
    for (const node of [...members, observer]) {
      const read = () => poll(node, { channels: ['a'], cursor, timeout: 0 })
      const answer = await until('the next message', async () => (await read()).messages.length > 0 && read())
      t.match([answer.gap, answer.messages.length, node.ready], [true, 1, true], node.name)
    }
  })

test('a message that throws when it is delivered fails the polls that meet it, and no others', async (t) => {
  const node = await startNode(t)
  plant(t, DeliveryBuilder.prototype, 'build', (_, [, , entries]) => (entries as Entry[]).some(isPoison))
  plant(t, DirectPush.prototype, 'build', (_, [channel]) =>
    [(channel as Channel).ring.last ?? []].flat().some(isPoison),
  )
  // The channel is served directly, and the pattern in the general way.
  const waiting = Promise.all(
    [{ channels: ['a'] }, { channels: ['unused'], patterns: ['a*'] }].map((each) =>
      t.rejects(poll(node, { ...each, timeout: 300 }), /but got 500/),
    ),
  )
  await until('both wait', () => node.status().gauges['subscribers'] === 2)
  await publish(node, 'a', { poison: 1 })
  await waiting
  await t.rejects(poll(node, { channels: ['a'], cursor: 'earliest' }), /but got 500/)
  await publish(node, 'b', { n: 1 })
  t.equal((await poll(node, { channels: ['b'], cursor: 'earliest' })).messages.length, 1)
  t.equal(node.status().gauges['subscribers'], 0)
})

test('a message that throws when it is copied gives a gap at the joining node, and stops none', async (t) => {
  const first = await startNode(t, { name: 'first', secret })
  const { cursor } = await poll(first, { channels: ['a'], timeout: 0 })
  for (const message of [{ poison: 1 }, { n: 1 }]) await publish(first, 'a', message)
  plant(t, Entry.prototype, 'copy', isPoison)
  const second = await startNode(t, { name: 'second', secret, join: joinList(first) })
  await agreed([first, second])
  const { gap, messages } = await poll(second, { channels: ['a'], cursor, timeout: 0 })
  t.equal(gap, true)
  t.equal(messages.length, 1)
})

test('a message that throws when it expires is dropped with a gap', async (t) => {
  const node = await startNode(t, { retentionSeconds: 1 })
  const { cursor } = await poll(node, { channels: ['a'], timeout: 0 })
  plant(t, Channel.prototype, 'raiseFloor', () => true)
  await publish(node, 'a', { poison: 1 })
  await until('it is gone', () => node.status().gauges['retained_bytes'] === 0)
  t.equal((await poll(node, { channels: ['a'], cursor, timeout: 0 })).gap, true)
  t.equal(node.ready, true)
})

test('an exception while a publish is admitted fails only that publish', async (t) => {
  const node = await startNode(t)
  plant(t, Channels.prototype, 'reserve', once())
  await publish(node, 'a', {}, 500)
  await t.resolves(publish(node, 'a', {}))
})
