// Exceptions are planted in the core. One in ordering or membership stops its node; one from a message stops none.
import tap, { type Test, test } from 'tap'
import type { CarillonError } from '../../../src/client/index.js'
import { Channel, Ring } from '../../../src/core/channels/channel.js'
import { Channels } from '../../../src/core/channels/channels.js'
import { DeliveryBuilder } from '../../../src/core/delivery/delivery-builder.js'
import { DirectPush } from '../../../src/core/delivery/direct-push.js'
import { Arena } from '../../../src/core/log/arena.js'
import { OrderedLog } from '../../../src/core/log/ordered-log.js'
import { Entry } from '../../../src/core/log/record-store.js'
import { Gossip } from '../../../src/core/mesh/gossip.js'
import { ask } from '../../support/request.js'
import { agreed, embed, poll, publish, secret, startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'

// The tests change prototypes, so they need a process of their own.
tap.jobs = 1

/** Makes a method throw, before or after its own work, whenever `isHit` holds for the arguments or the result. */
const plant = <Target extends object>(
  t: Test,
  target: Target,
  name: keyof Target,
  isHit: (self: Target, args: readonly unknown[]) => boolean,
  when: 'before' | 'after' = 'before',
): void => {
  const original = target[name] as (...args: unknown[]) => unknown
  const planted = function (this: Target, ...args: unknown[]): unknown {
    const result = when === 'after' ? original.apply(this, args) : undefined
    if (isHit(this, args)) throw new Error('planted')
    return when === 'after' ? result : original.apply(this, args)
  }
  Object.assign(target, { [name]: planted })
  t.teardown(() => Object.assign(target, { [name]: original }))
}

const once = (): (() => boolean) => {
  let calls = 0
  return () => calls++ === 0
}

const isPoison = (value: unknown): boolean => (value instanceof Entry ? value.tail : String(value)).includes('poison')

test('an exception in membership stops that node, and the others go on', async (t) => {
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

for (const bug of ['an exception in ordering', 'a broken invariant'])
  test(`after ${bug}, an embedded node delivers nothing, reports node_failed and closes`, async (t) => {
    const errors: CarillonError[] = []
    const node = await embed(t, { onError: (error) => errors.push(error) })
    const seen: unknown[] = []
    await node.subscribe('a', (event) => seen.push(event)).ready
    if (bug === 'a broken invariant') t.capture(OrderedLog.prototype, 'inOrder', () => false)
    else plant(t, OrderedLog.prototype, 'advance', once())
    await t.rejects(node.publish('a', {}))
    t.match(errors, [{ code: 'node_failed' }])
    await node.close()
    t.equal(node.ready, false)
    t.strictSame(seen, [])
  })

const poisons: { readonly [where: string]: (t: Test) => void } = {
  'when it is stored': (t) => plant(t, Arena.prototype, 'hold', (_, [, tail]) => isPoison(tail)),
  'when it is sent to the peers': (t) => plant(t, Entry.prototype, 'borrow', isPoison),
  'before it is kept': (t) => plant(t, Channels.prototype, 'keep', (_, [run]) => (run as Entry[]).some(isPoison)),
  'half-way into its ring': (t) => plant(t, Ring.prototype, 'insert', (_, [entry]) => isPoison(entry), 'after'),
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
    t.equal((await publish(first, 'a', { n: 1 })).status, 200)
    for (const node of [...members, observer]) {
      const read = () => poll(node, { channels: ['a'], cursor, timeout: 0 })
      const answer = await until('the next message', async () => (await read()).messages.length > 0 && read())
      t.match([answer.gap, answer.messages.length, node.ready], [true, 1, true], node.name)
    }
  })

test('a message that throws when it is delivered fails the polls that meet it, and no others', async (t) => {
  const node = await startNode(t)
  plant(t, DeliveryBuilder.prototype, 'make', (_, [, , entries]) => (entries as Entry[]).some(isPoison))
  plant(t, DirectPush.prototype, 'answer', (_, [channel]) =>
    [(channel as Channel).ring.last ?? []].flat().some(isPoison),
  )
  // The channel is served directly, and the pattern in the general way.
  const waiting = Promise.all(
    [{ channels: ['a'] }, { channels: ['unused'], patterns: ['a*'] }].map((each) =>
      t.rejects(poll(node, { ...each, timeout: 10 }), /^500 /),
    ),
  )
  await until('both wait', () => node.status().gauges['subscribers'] === 2)
  t.equal((await publish(node, 'a', { poison: 1 })).status, 200)
  await waiting
  await t.rejects(poll(node, { channels: ['a'], cursor: 'earliest' }), /^500 /)
  await publish(node, 'b', { n: 1 })
  t.equal((await poll(node, { channels: ['b'], cursor: 'earliest' })).messages.length, 1)
  t.equal(node.status().gauges['subscribers'], 0)
})

test('a message that throws when it is copied gives a gap at the joining node, and stops none', async (t) => {
  const first = await startNode(t, { name: 'first', secret })
  const { cursor } = await poll(first, { channels: ['a'], timeout: 0 })
  for (const message of [{ poison: 1 }, { n: 1 }]) await publish(first, 'a', message)
  plant(t, Entry.prototype, 'copy', isPoison)
  const second = await startNode(t, { name: 'second', secret, join: [first.address] })
  await agreed([first, second])
  const { gap, messages } = await poll(second, { channels: ['a'], cursor, timeout: 0 })
  t.equal(gap, true)
  t.equal(messages.length, 1)
})

test('a message that throws when it expires is dropped with a gap', async (t) => {
  const node = await startNode(t, { retentionSeconds: 1 })
  const { cursor } = await poll(node, { channels: ['a'], timeout: 0 })
  await publish(node, 'a', { poison: 1 })
  plant(t, Channel.prototype, 'raise', () => true)
  await until('it is gone', () => node.status().gauges['retained_bytes'] === 0)
  t.equal((await poll(node, { channels: ['a'], cursor, timeout: 0 })).gap, true)
  t.equal(node.ready, true)
})

test('an exception while a publish is admitted fails only that publish', async (t) => {
  const node = await startNode(t)
  plant(t, Channels.prototype, 'reserve', once())
  t.equal((await publish(node, 'a', {})).status, 500)
  t.equal((await publish(node, 'a', {})).status, 200)
})
