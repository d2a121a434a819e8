import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { connect, createServer } from 'node:tls'
import { test } from 'tap'
import { maxRecordBytes, splitLargeWrites } from '../../../../src/server/http/connections/tls-writes.js'
import { Authority } from '../../../support/certificates.js'
import { host } from '../../../support/free-port.js'

test('buffered strings and buffers of any size arrive unchanged and in order', async (t) => {
  const sizes = [1, 0, maxRecordBytes + 1, 5, maxRecordBytes - 5, 1, maxRecordBytes, 3 * maxRecordBytes, 0]
  const chunks = sizes.map((size) => randomBytes(size))
  const authority = new Authority(t.testdir(), 'ca')
  const { cert, key } = authority.issue('node')
  const server = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (socket) => {
    splitLargeWrites(socket)
    for (const chunk of chunks) socket.write(chunk)
    for (const chunk of chunks) socket.write(chunk.toString('latin1'), 'latin1')
    socket.end()
  })
  await once(server.listen(0, host), 'listening')
  t.teardown(() => void server.close())

  const { port } = server.address() as AddressInfo
  const received = await connect({ host, port, ca: authority.pem }).toArray()
  t.ok(Buffer.concat(received).equals(Buffer.concat([...chunks, ...chunks])))
})
