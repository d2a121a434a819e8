// If no attempt can have reached a node, the error says that nothing was stored.
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { host } from '../../../support/free-port.js'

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

test('a write is in doubt if its host becomes unreachable after it was sent', async (t) => {
  let clientSocket: Socket | undefined
  const onSent = (message: unknown): void => {
    clientSocket = (message as { socket: Socket }).socket
  }
  subscribe('undici:client:sendHeaders', onSent)
  t.teardown(() => unsubscribe('undici:client:sendHeaders', onSent))

  // Loopback never loses its route, so raise the error with which the kernel gives up an established connection.
  const error = Object.assign(new Error('read EHOSTUNREACH'), { code: 'EHOSTUNREACH', syscall: 'read' })
  const server = createServer((socket) => {
    server.close()
    socket.on('error', () => {}).once('data', () => clientSocket?.destroy(error))
  })
  await once(server.listen(0, host), 'listening')
  const { port } = server.address() as AddressInfo
  const bus = connect({ servers: [`http://${host}:${port}`], discover: false })
  const rejected = t.rejects(bus.publish('a', {}), { name: 'UnknownOutcomeError' })
  await once(server, 'close')
  await bus.close()
  await rejected
})
