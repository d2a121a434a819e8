// Scans the kernel's real table of TCP sockets.
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { test } from 'tap'
import { LinuxTcpQueues } from '../../../../src/server/runtime/tcp-queues.js'
import { host } from '../../../support/free-port.js'
import { until } from '../../../support/until.js'

test('a scan yields when its slice is over, and still finds the unread data', async (t) => {
  if (process.platform !== 'linux') return
  const server = createServer({ pauseOnConnect: true }, (socket) => t.teardown(() => socket.destroy()))
  await once(server.listen(0, host), 'listening')
  t.teardown(() => server.close())
  const { port } = server.address() as AddressInfo
  const client = connect(port, host).on('error', () => {})
  t.teardown(() => client.destroy())
  client.write('unread')
  await once(server, 'connection')

  for (const sliceMs of [0, Number.POSITIVE_INFINITY]) {
    const queues = new LinuxTcpQueues(sliceMs)
    t.teardown(() => queues.close())
    const yields = await until('a scan has found the data', () => {
      const scan = queues.scan(new Set([port]))
      for (let count = 0; ; count++) {
        const { done, value } = scan.next()
        if (done) return value.some(({ receiveBytes }) => receiveBytes === 'unread'.length) && count
      }
    })
    t.equal(yields > 0, sliceMs === 0)
  }
})
