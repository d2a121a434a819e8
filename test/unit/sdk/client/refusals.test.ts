// One node's refusal is not that of all, because access settings differ between nodes during a rollout.
import { test } from 'tap'
import { maxRefusals } from '../../../../src/sdk/client/core/failover.js'
import { compare } from '../../../support/compare.js'
import { errorReply, servers, World } from './world.js'

const unauthorized = errorReply(401, 'unauthorized')
const refusals = [
  unauthorized,
  errorReply(403, 'forbidden'),
  errorReply(421, 'wrong_host'),
  errorReply(503, 'overloaded'),
]
const seeds = ['1', '2', '3', '4', '5', '6']
const proxy = 'http://a'

for (const transport of ['auto', 'ws', 'sse', 'poll'] as const) {
  test(`${transport}: a client leaves the one node that refuses it`, (t) => {
    for (const refusal of refusals)
      for (const seed of seeds) {
        const world = new World({ transport, token: 'fixed' }, seed)
        world.set('http://b', refusal)
        const consumer = world.subscribe(['a'], { from: 'earliest' })
        for (const n of [0, 1, 2]) {
          world.publish('a', n)
          world.run(5000)
          world.endStreams('moved')
        }
        t.strictSame(consumer.numbers, [0, 1, 2])
      }
    t.end()
  })

  test(`${transport}: behind a proxy, a moved client outlasts a run of refusals`, (t) => {
    const world = new World({ servers: [proxy], transport, token: 'fixed' })
    const consumer = world.subscribe(['a'])
    world.run(5000)
    const last = world.wires.length + maxRefusals.servedClient
    world.onStep = () => void world.health.set(proxy, world.wires.length < last ? unauthorized : 'up')
    world.endStreams('moved')
    world.run(20_000)
    world.append({ channel: 'a', n: 0 })
    world.run(1000)
    t.strictSame(consumer.numbers, [0])
    t.end()
  })
}

test('a publish succeeds if only one node accepts its token', (t) => {
  for (const seed of seeds) {
    const world = new World({}, seed)
    for (const server of servers.slice(1)) world.set(server, unauthorized)
    world.publish('a', 0)
    world.run(1000)
    t.equal(world.log.length, 1)
  }
  t.end()
})

test('a token that is wrong everywhere fails after a bounded number of requests', (t) => {
  const countRequests = (world: World, refusal = unauthorized): number => {
    const before = world.wires.length
    for (const server of servers) if (world.health.get(server) !== 'dead') world.set(server, refusal)
    const sent = world.publish('a', 1)
    world.run(5000)
    t.equal(sent.error?.name, 'RefusedError')
    return world.wires.length - before
  }
  t.equal(countRequests(new World()), servers.length)
  t.equal(countRequests(new World(), errorReply(403, 'forbidden')), maxRefusals.permission)
  t.equal(countRequests(new World(), errorReply(400, 'bad_channel')), 1)
  const wounded = new World()
  wounded.set('http://b', 'dead')
  compare(t, countRequests(wounded), '<=', servers.length + 1, 'a dead node is not waited for')
  const served = new World({ servers: [proxy] })
  served.publish('a', 0)
  served.run(1000)
  t.equal(countRequests(served), maxRefusals.servedClient)
  t.equal(countRequests(served), maxRefusals.newClient, 'the next publish fails sooner')
  t.end()
})

test("a proxy's refusal of the request and a node's refusal of the token do not confirm each other", (t) => {
  for (const seed of seeds) {
    const world = new World({ servers: servers.slice(0, 2) }, seed)
    world.set('http://a', unauthorized)
    world.set('http://b', { status: 400, text: 'no' })
    world.onStep = () => world.wires.length > 2 && world.health.clear()
    world.publish('a', 0)
    world.run(5000)
    t.equal(world.log.length, 1)
  }
  t.end()
})

test('a message whose number is taken gets one new number, and no more', (t) => {
  const world = new World({ servers: [proxy] })
  world.set(proxy, errorReply(409, 'key_conflict'))
  const sent = world.publish('a', 0)
  world.run(1000)
  t.equal(sent.error?.code, 'key_conflict')
  t.equal(world.wires.length, 2)
  t.end()
})

for (const [what, token, channelOf] of [
  ['one forbidden message', () => '', (n: number) => (n === 0 ? 'secret' : 'a')],
  ['a stream of forbidden messages', 'fixed', (n: number) => (n % 100 ? 'secret' : 'a')],
] as const)
  test(`${what} does not hold up a program that keeps publishing`, (t) => {
    const world = Object.assign(new World({ token, publishTimeoutMs: 500 }), {
      forbidden: ['secret'],
      namesErrors: true,
    })
    const channels = Array.from({ length: 900 }, (_, n) => channelOf(n))
    for (const [n, channel] of channels.entries()) world.after(2 * n, () => world.publish(channel, n))
    world.run(5000)
    t.equal(world.log.length, channels.filter((channel) => channel === 'a').length)
    t.end()
  })
