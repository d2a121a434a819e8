// Connected clients are checked again after keys or revocations have changed.
import { test } from 'tap'
import { tokenNeeded } from '../../../../src/server/auth/bearer.js'
import { anonymous } from '../../../../src/server/http/access/authenticator.js'
import { get, openPort, rest } from './in-memory.js'

test('a push connection that fails its check is ended, unless it has closed meanwhile', async (t) => {
  const identity = { ...anonymous, user: 'ann', publisher: 'ann' }
  let fail = (): void => {}
  const check = new Promise<void>((_, reject) => {
    fail = () => reject(tokenNeeded())
  })
  const authenticator = { admit: () => identity, confirm: () => check, validMs: Number.POSITIVE_INFINITY }
  const { server, connect } = openPort(t, {}, authenticator)
  const upgrade = ['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13']
  const head = get(
    '/main/bus/socket',
    ...upgrade,
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
    'Authorization: Bearer a',
  )
  for (let i = 0; i < 2; i++) await connect().send(head)
  const connections = [...server.pushRegistry.connections]
  const ends = connections.map((connection) => t.capture(connection, 'end'))
  server.confirmUsers(new Set(['ann']))
  await server.whenConfirmed()
  connections[0]?.close()
  fail()
  await rest()
  t.strictSame(
    ends.map((calls) => calls().length),
    [0, 1],
  )
})
