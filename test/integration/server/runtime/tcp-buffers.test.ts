// Limits and measures the kernel's buffers of a real socket.
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { type Test, test } from 'tap'
import { noUsage, openTcpBuffers, type TcpBuffers } from '../../../../src/server/runtime/tcp-buffers.js'
import type { Report } from '../../../../src/shared/report.js'
import { compare } from '../../../support/compare.js'
import { host } from '../../../support/free-port.js'
import { until } from '../../../support/until.js'

/** Returns both ends of a connection. Neither reads. */
const openPair = async (t: Test): Promise<{ accepted: Socket; client: Socket }> => {
  const server = createServer({ pauseOnConnect: true })
  await once(server.listen(0, host), 'listening')
  const client = connect((server.address() as AddressInfo).port, host).pause()
  const [accepted] = (await once(server, 'connection')) as [Socket]
  server.close()
  for (const socket of [accepted, client]) t.teardown(() => socket.on('error', () => {}).destroy())
  return { accepted, client }
}

test('the kernel holds little for a client that does not read, and shows its progress', async (t) => {
  if (process.platform !== 'linux') return
  const warnings = t.capture(process, 'emitWarning')
  const reports: Report[] = []
  const buffers = openTcpBuffers((report) => reports.push(report))
  t.equal(warnings().length, 0)
  const { accepted, client } = await openPair(t)
  const limitBytes = 2 ** 16
  const sentBytes = 2 ** 23
  buffers.limitUnsent(accepted, limitBytes)
  accepted.write(Buffer.alloc(sentBytes))

  await until('the limit is reached', () => buffers.measure(accepted).unsentBytes >= limitBytes / 2)
  const { bytes, unsentBytes } = buffers.measure(accepted)
  compare(t, bytes, '>=', unsentBytes)
  compare(t, unsentBytes, '<=', 2 * limitBytes)

  client.resume()
  await until('all is read', () => accepted.writableLength === 0 && buffers.measure(accepted).bytes === 0)
  client.write('unread')
  await until('input waits', () => buffers.measure(accepted).bytes > 0)
  t.match(buffers.measure(accepted), { ackedBytes: sentBytes, unsentBytes: 0 })
  t.equal(buffers.measure(accepted.destroy()), noUsage)
  buffers.limitUnsent(accepted, limitBytes)
  t.strictSame(reports, [], 'a closed socket is no failure')
})

test('the first option that the kernel refuses is reported, unless the socket does not use TCP', (t) => {
  if (process.platform !== 'linux') return void t.end()
  // The kernel refuses every socket option for a file.
  const fd = openSync(import.meta.filename, 'r')
  t.teardown(() => closeSync(fd))
  const listFailures = (localPort: number | undefined, use: (buffers: TcpBuffers, socket: Socket) => void) => {
    const reports: Report[] = []
    const buffers = openTcpBuffers((report) => reports.push(report))
    for (let i = 0; i < 2; i++) use(buffers, { _handle: { fd }, localPort } as unknown as Socket)
    return reports
  }
  const measure = (buffers: TcpBuffers, socket: Socket) => buffers.measure(socket)
  const limit = (buffers: TcpBuffers, socket: Socket) => buffers.limitUnsent(socket, 1)
  const event = 'socket_buffers_unbounded'
  t.strictSame(listFailures(80, measure), [{ event, detail: { option: 'SO_MEMINFO' } }])
  t.strictSame(listFailures(80, limit), [{ event, detail: { option: 'TCP_NOTSENT_LOWAT' } }])
  t.strictSame(listFailures(undefined, limit), [])
  t.end()
})
