// The connections on which the client publishes in Node.js, against a server that controls every byte.
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import type { NetworkInput } from '../../../../src/sdk/client/core/network.js'
import { withDispatcher } from '../../../../src/sdk/client/dispatcher.js'
import { maxResponseSize } from '../../../../src/sdk/client/io.js'
import { until } from '../../../support/until.js'

const lasting = 'Keep-Alive: timeout=100\r\n'
const ok = (headers = lasting): string => `HTTP/1.1 200 OK\r\n${headers}Content-Length: 4\r\n\r\n"é"`
const chunked = `HTTP/1.1 200 OK\r\n${lasting}Transfer-Encoding: chunked\r\n\r\n1\r\n"\r\n3\r\né"\r\n0\r\n\r\n`
type Respond = string | ((socket: Socket, abort: () => void) => unknown)

const serve = async (t: Test) => {
  const sockets: Socket[] = []
  const inputs: NetworkInput[] = []
  let onRequest = (_socket: Socket): unknown => undefined
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket.on('error', () => {}).on('data', (bytes) => bytes.includes('POST /') && onRequest(socket)))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/main/bus/publish?cluster=a`
  const open = withDispatcher(({ io }, tell) => {
    setImmediate(tell, { type: 'response', io, reply: { status: 200, text: 'by fetch' } })
    return { abort: () => {} }
  })
  /** Makes one request, and returns its outcome in words. Like the client, it aborts the request afterwards. */
  const ask = (respond: Respond, body = '{}'): Promise<string> =>
    new Promise((done) => {
      // undici frees a connection one turn of the event loop after its response.
      const resolve = (outcome: string): void => void nextTurn().then(() => setImmediate(done, outcome))
      const request = open(
        { type: 'fetch', io: 1, url, method: 'POST', headers: {}, body, isStream: false },
        (input) => {
          inputs.push(input)
          if (input.type === 'response') resolve(`${input.reply.status} ${input.reply.text}`)
          if (input.type === 'failed') resolve(input.failure.inDoubt ? 'in doubt' : 'not sent')
          if (input.type !== 'progress') request.abort()
        },
      )
      onRequest = (socket) => (typeof respond === 'string' ? socket.write(respond) : respond(socket, request.abort))
    })
  const closed = () => until('the connection is closed', () => sockets[0]?.destroyed)
  return { ask, sockets, inputs, closed, url, open }
}

const inParts = (text: string, at: number) => async (socket: Socket) => {
  socket.write(Buffer.from(text).subarray(0, at))
  await nextTurn()
  await nextTurn()
  socket.write(Buffer.from(text).subarray(at))
}

test('a response may be split at any byte, and its connection is used again', async (t) => {
  const { ask, sockets, inputs } = await serve(t)
  const outcomes = new Set<string>()
  for (const text of [ok(), chunked, `HTTP/1.1 103 Early Hints\r\n\r\n${ok()}`])
    for (let at = 0; at <= text.length; at++) outcomes.add(await ask(inParts(text, at)))
  t.strictSame([...outcomes], ['200 "é"'])
  t.equal(sockets.length, 1)
  t.equal(
    inputs.some(({ type }) => type === 'progress'),
    true,
  )
})

const nested = `HTTP/1.1 502 No\r\n${lasting}Content-Length: ${Buffer.byteLength(ok())}\r\n\r\n`
const cases: readonly (readonly [what: string, respond: Respond, outcome: string, connections: number])[] = [
  ['a confirmation', ok(), '200 "é"', 1],
  ['a refusal', ok().replace('200', '429'), '429 "é"', 1],
  ['a body that looks like a confirmation', inParts(nested + ok(), nested.length), `502 ${ok()}`, 1],
  ['Connection: close', ok('Connection: close\r\n'), '200 "é"', 2],
  ['HTTP/1.0', ok().replace('1.1', '1.0'), '200 "é"', 2],
  ['a body that ends with the connection', (socket) => socket.end('HTTP/1.1 200 OK\r\n\r\nall'), '200 all', 2],
  ['both a length and chunks', ok('Transfer-Encoding: chunked\r\n'), 'in doubt', 2],
  ['a body that is cut off', (socket) => socket.end(ok().slice(0, -1)), 'in doubt', 2],
  ['no HTTP', 'SSH-2.0\r\n', 'in doubt', 2],
  ['no response', (socket) => socket.end(), 'in doubt', 2],
  ['a reset', (socket) => socket.resetAndDestroy(), 'in doubt', 2],
]

for (const [what, respond, outcome, connections] of cases)
  test(`a reused connection gives the right outcome, and is kept only if it is intact: ${what}`, async (t) => {
    const { ask, sockets, closed } = await serve(t)
    await ask(ok())
    t.equal(await ask(respond), outcome)
    t.equal(await ask(ok()), '200 "é"')
    t.equal(sockets.length, connections)
    if (connections > 1) await closed()
  })

test('an idle connection is dropped when the server ends it or writes to it', async (t) => {
  for (const end of [(socket?: Socket) => socket?.end(), (socket?: Socket) => socket?.write(ok())]) {
    const { ask, sockets, closed } = await serve(t)
    await ask(ok())
    end(sockets[0])
    await closed()
    t.equal(await ask(ok()), '200 "é"')
  }
})

test('an idle connection is closed before its server would close it', async (t) => {
  const { ask, closed } = await serve(t)
  await ask(ok('Keep-Alive: timeout=2\r\n'))
  t.equal(await closed(), true)
})

for (const [header, pausedMs] of [
  ['', 4000],
  [lasting, 98_000],
  ['Keep-Alive: timeout=99999999\r\n', 600_000],
] as const)
  test(`a connection is not used after the process was paused for ${pausedMs} ms`, async (t) => {
    const { ask, sockets } = await serve(t)
    await ask(ok(header))
    const { now } = Date
    Date.now = () => now() + pausedMs
    const asked = ask(ok())
    Date.now = now
    await asked
    t.equal(sockets.length, 2)
  })

test('an aborted request closes its connection, and reports nothing', async (t) => {
  for (const start of [ok().slice(0, -1), 'HTTP/1.1 200 OK\r\n\r\na body without a length']) {
    const { ask, inputs, closed } = await serve(t)
    void ask(async (socket, abort) => {
      await inParts(start, 1000)(socket)
      abort()
    })
    await closed()
    t.strictSame(inputs, [])
  }
})

test('a request does not wait behind the rest of one that was refused early', async (t) => {
  const { ask } = await serve(t)
  t.equal(await ask((socket) => socket.pause().write(ok().replace('200', '413')), 'x'.repeat(2 ** 25)), '413 "é"')
  t.equal(await ask(ok()), '200 "é"')
})

test('a reply has the headers that the client reads', async (t) => {
  const { ask, inputs } = await serve(t)
  await ask(ok('Retry-After: 7\r\nUpgrade: websocket\r\n').replace('200', '426'))
  const reply = { status: 426, text: '"é"', retryAfter: '7', upgrade: 'websocket' }
  t.strictSame(inputs, [{ type: 'response', io: 1, reply }])
})

test('after a redirect, this request and all later ones use fetch', async (t) => {
  const { ask } = await serve(t)
  t.equal(await ask(ok().replace('200', '308')), '200 by fetch')
  t.equal(await ask(ok()), '200 by fetch')
})

test('an endless response is aborted', async (t) => {
  const { ask } = await serve(t)
  const flood = (socket: Socket): void => {
    const part = Buffer.alloc(2 ** 20, 'x')
    socket.write('HTTP/1.1 502 No\r\n\r\n')
    for (let sent = 0; sent <= maxResponseSize; sent += part.length) socket.write(part)
  }
  t.equal(await ask(flood), 'in doubt')
})

test('a response may take longer than its connection may be idle', async (t) => {
  const { ask } = await serve(t)
  await ask(ok('Keep-Alive: timeout=2\r\n'))
  const { now } = Date
  Date.now = () => 0
  const asked = ask((socket) => setTimeout(() => socket.write(ok()), 20))
  Date.now = now
  t.equal(await asked, '200 "é"')
})

test('a request that is aborted while it connects is never sent', async (t) => {
  const { ask, sockets, url, open } = await serve(t)
  const body = 'x'.repeat(1000)
  open({ type: 'fetch', io: 1, url, method: 'POST', headers: {}, body, isStream: false }, () => t.fail()).abort()
  await until('it has connected', () => sockets.length > 0)
  await ask(ok())
  t.ok(sockets.every(({ bytesRead }) => bytesRead < body.length))
})

test('a failure leaves the requests in progress alone', async (t) => {
  const { ask, sockets } = await serve(t)
  const waiting = ask(() => {})
  await until('it has arrived', () => Boolean(sockets[0]?.bytesRead))
  t.equal(await ask((socket) => socket.resetAndDestroy()), 'in doubt')
  sockets[0]?.write(ok())
  t.equal(await waiting, '200 "é"')
})

test('an error page that trickles in does not count as progress', async (t) => {
  const { ask, inputs } = await serve(t)
  await ask(chunked.replace('200', '502'))
  t.strictSame(
    inputs.map(({ type }) => type),
    ['response'],
  )
})

const unready = 'HTTP/1.1 503 No\r\nConnection: close\r\nContent-Length: 0\r\n\r\n'
const failures: Record<string, Respond> = {
  'a timeout': (_socket, abort) => abort(),
  'a reset': (socket) => socket.resetAndDestroy(),
  'the refusal of a node that is not ready': unready,
}

for (const [what, respond] of Object.entries(failures))
  test(`${what} closes the idle connections to that server, and to no other`, async (t) => {
    const [failing, other] = [await serve(t), await serve(t)]
    await Promise.all([other.ask(ok()), ...Array.from({ length: 10 }, () => failing.ask(ok()))])
    void failing.ask(respond)
    await until('all are closed', () => failing.sockets.every(({ destroyed }) => destroyed))
    await other.ask(ok())
    t.strictSame([failing.sockets.length, other.sockets.length], [10, 1])
  })

test('a request that gets no connection leaves the idle connections open', async (t) => {
  const { ask, sockets } = await serve(t)
  await ask(ok())
  const dispatcher = Reflect.get(globalThis, Symbol.for('undici.globalDispatcher.2'))
  const refusing = t.capture(dispatcher, 'dispatch', () => {
    throw new Error('no connection')
  })
  const url = `http://${sockets[0]?.localAddress}:${sockets[0]?.localPort}/main/bus/publish`
  const effect = { type: 'fetch', io: 1, url, method: 'POST', headers: {}, body: '{}', isStream: false } as const
  await new Promise((resolve) => withDispatcher(() => ({ abort() {} }))({ ...effect }, resolve))
  refusing.restore()
  await ask(ok())
  t.equal(sockets.length, 1)
})
