import { once } from 'node:events'
import type { Socket } from 'node:net'
import { PassThrough } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Server } from 'node:tls'
import { type Test, test } from 'tap'
import { Handshakes } from '../../src/http/connections/handshakes.js'
import { compare } from '../support/compare.js'
import { until } from '../support/until.js'

const setUp = (t: Test, timeoutMs = 60_000) => {
  const started: unknown[] = []
  const timedOut: string[] = []
  t.capture(Server.prototype, 'emit', (event, socket) => event === 'connection' && started.push(socket.remoteAddress))
  const handshakes = new Handshakes({ cert: '', key: '' }, timeoutMs, (address) => timedOut.push(address))
  let remotePort = 0
  const connect = (address: string): Socket => {
    const ends = { remoteAddress: address, remotePort: ++remotePort }
    const socket = Object.assign(new PassThrough(), ends) as unknown as Socket
    handshakes.add({ socket, address, secured: () => {}, abandoned: () => {} })
    return socket
  }
  return { started, timedOut, connect }
}

test('one handshake begins in each turn, and addresses take turns', async (t) => {
  const { started, connect } = setUp(t)
  const [many, one] = ['127.0.0.2', '127.0.0.3']
  for (const address of [many, many, many, one]) connect(address).write('hello')
  for (let count = 0; count < 4; count = started.length) {
    await nextTurn()
    compare(t, started.length, '<=', count + 1)
  }
  t.strictSame(started, [many, one, many, many])
})

test('a silent connection is closed after the time limit', async (t) => {
  const { started, timedOut, connect } = setUp(t, 1)
  const socket = connect('127.0.0.2')
  await until('it is closed', () => socket.destroyed)
  t.strictSame(started, [])
  t.strictSame(timedOut, ['127.0.0.2'])
})

test('a connection that ends without a byte is closed at once', async (t) => {
  const { started, timedOut, connect } = setUp(t)
  await once(connect('127.0.0.2').end(), 'close')
  t.strictSame(started, [])
  t.strictSame(timedOut, [])
})
