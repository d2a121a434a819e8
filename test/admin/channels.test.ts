import { type Test, test } from 'tap'
import { ChannelLists } from '../../src/admin/channel-lists.js'
import { FakeBus } from '../support/fake-bus.js'
import { codeOf, jsonOf } from '../support/raw-connection.js'
import { TestServer } from '../support/test-server.js'

test('/channels', async (t) => {
  const stage = await TestServer.set(t, { channelsListed: 5 })
  const list = await stage.ask('GET', '/channels?top=3&by=rate&match=%C3%BC%26')
  t.match(jsonOf(list), { total: 0, matched: 1, channels: [{ channel: 'a', depth: 3 }] })
  await stage.ask('GET', '/channels?top=99')
  await stage.ask('GET', '/channels')
  t.same(stage.bus.queries, [
    { count: 3, by: 'rate', match: 'ü&' },
    { count: 5, by: 'depth', match: '' },
  ])
  for (const query of ['top=0', 'top=x', 'by=size', `match=${'x'.repeat(257)}`])
    t.equal(codeOf(await stage.ask('GET', `/channels?${query}`)), 'bad_request', query)
  const other = await stage.ask('GET', '/channels', undefined, ['X-Forwarded-For: 10.0.0.1'])
  t.equal(codeOf(other), 'forbidden')
})

/** The pause between two lists. Its timer keeps no process alive. */
const live = (t: Test): void => {
  const life = setInterval(() => {}, 1000)
  t.teardown(() => clearInterval(life))
}

test('equal requests share one list', async (t) => {
  live(t)
  const bus = new FakeBus()
  bus.channels = 5000
  const queries = new ChannelLists(bus)
  const query = { count: 5, by: 'depth', match: '' } as const
  const [a, b] = await Promise.all([queries.list(query), queries.list(query)])
  t.equal(a, b)
  t.equal(await queries.list(query), a, 'for as long as it is good')
  t.equal(bus.queries.length, 1)
  await queries.list({ ...query, by: 'rate' })
  t.equal(bus.queries.length, 2)
})

test('one after the other, and only so many wait', async (t) => {
  live(t)
  const bus = new FakeBus()
  bus.channels = 2000
  const queries = new ChannelLists(bus)
  const wishes = Array.from({ length: 17 }, (_, i) => ({ count: 5, by: 'depth', match: `${i}` }) as const)
  const results = await Promise.allSettled(wishes.map((query) => queries.list(query)))
  t.same(
    results.map(({ status }) => status),
    [...Array(16).fill('fulfilled'), 'rejected'],
  )
  t.match(results.at(-1), { reason: { code: 'overloaded' } })
  for (const query of wishes) await queries.list(query)
  t.equal(bus.queries.at(-1)?.match, '16', 'and it goes on')
})

test('an error in one list is reported and affects no other', async (t) => {
  live(t)
  const bus = new FakeBus()
  const queries = new ChannelLists(bus)
  const query = { count: 5, by: 'depth', match: '' } as const
  const listChannels = bus.listChannels
  bus.listChannels = () => {
    throw new Error('no')
  }
  await t.rejects(queries.list(query), /no/)
  bus.listChannels = listChannels
  t.equal((await queries.list(query)).matched, 1)
})
