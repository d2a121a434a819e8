// If no attempt can have reached a node, the error says that nothing was stored.
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { test } from 'tap'
import { connect } from '../../../src/client/index.js'
import { host } from '../../support/free-port.js'

for (const fault of ['hangs', 'is reset'])
  test(`a write is not in doubt if each TLS handshake ${fault}`, async (t) => {
    const sockets: Socket[] = []
    const server = createServer((socket) => {
      sockets.push(socket.on('error', () => {}))
      if (fault === 'is reset') socket.once('data', () => socket.resetAndDestroy())
    })
    await once(server.listen(0, host), 'listening')
    const { port } = server.address() as AddressInfo
    const bus = connect({ servers: [`https://${host}:${port}`], discover: false, attemptTimeoutMs: 300 })
    t.teardown(async () => {
      await bus.close()
      server.close()
      for (const socket of sockets) socket.destroy()
    })

    for (const timeoutMs of [200, 500]) {
      const writes: Promise<unknown>[] = [bus.publish('a', {}, { timeoutMs }), bus.revoke('ann', { timeoutMs })]
      await Promise.all(writes.map((write) => t.rejects(write, { name: 'UnreachableError' })))
    }
  })
