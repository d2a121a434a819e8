// Connections can be read with and without the undocumented functions of Node.js.
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { acceptBufferedSockets, BufferedSocket, readFrom } from '../../../../src/server/runtime/socket-internals.js'

for (const isBuffered of [true, false])
  test(`an accepted connection is read ${isBuffered ? 'into the shared buffer' : 'by node:net'}`, async (t) => {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    if (isBuffered) t.ok(acceptBufferedSockets(server, httpDefaults.keepAliveTimeoutMs))
    const client = connect((server.address() as AddressInfo).port, '127.0.0.1').end('hello')
    const [socket] = (await once(server, 'connection')) as [Socket]
    t.teardown(() => {
      for (const each of [client, socket]) each.destroy()
      server.close()
    })
    t.equal(socket instanceof BufferedSocket, isBuffered)
    t.equal(socket.remoteAddress, '127.0.0.1')
    const input = await new Promise((resolve) =>
      readFrom(socket, { onData: (bytes, size) => resolve(bytes.toString('latin1', 0, size)) }),
    )
    t.equal(input, 'hello')
  })
