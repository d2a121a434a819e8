import { test } from 'tap'
import { codeOf, jsonOf } from '../support/raw-connection.js'
import { TestServer } from '../support/test-server.js'

test('/channels', async (t) => {
  const server = await TestServer.set(t)
  const list = await server.ask('GET', '/channels?match=%C3%BC%26')
  t.match(jsonOf(list), { total: 1, truncated: false, channels: [{ channel: 'a', depth: 3 }] })
  await server.ask('GET', '/channels')
  t.same(server.bus.matches, ['ü&', ''])
  const other = await server.ask('GET', '/channels', undefined, ['X-Forwarded-For: 10.0.0.1'])
  t.equal(codeOf(other), 'forbidden')
})
