// Connections can be read and written with and without the undocumented functions of Node.js.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { buffer, text } from 'node:stream/consumers'
import { setImmediate } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import {
  acceptBufferedSockets,
  BufferedSocket,
  connectBuffered,
  maxDirectBytes,
  readFrom,
} from '../../../../src/server/runtime/socket-internals.js'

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

const connectPair = async (t: Test): Promise<[BufferedSocket, Socket]> => {
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const writer = connectBuffered({ port: (server.address() as AddressInfo).port, host: '127.0.0.1' })
  const [[reader]] = await Promise.all([once(server, 'connection'), once(writer, 'connect')])
  t.teardown(() => {
    for (const each of [writer, reader]) each.destroy()
    server.close()
  })
  return [writer as BufferedSocket, reader]
}

test('short writes bypass the stream until the kernel is full, and all arrive in order', async (t) => {
  const [writer, reader] = await connectPair(t)
  const sent: Buffer[] = []
  const send = (): void => {
    const bytes = randomBytes(maxDirectBytes - 7)
    sent.push(bytes)
    if (sent.length % 2 === 0) writer.write(bytes)
    else writer.write(bytes.toString('latin1'), 'latin1')
  }
  while (writer.writableLength === 0) send()
  t.ok(writer.bytesWritten < maxDirectBytes, 'only the last write needs the stream')

  // Once the reader has made room, a further write must still wait behind the queued ones.
  const received = buffer(reader)
  for (let i = 0; i < 200; i++) {
    for (let j = 0; j < 3; j++) send()
    await setImmediate()
  }
  const all = Buffer.concat(sent)
  writer.end()
  t.ok((await received).equals(all))
})

test('all other writes go through the stream', async (t) => {
  const [writer, reader] = await connectPair(t)
  writer.write('ä')
  await new Promise((resolve) => writer.write('b', 'latin1', resolve))
  writer.write(Buffer.alloc(maxDirectBytes + 1, 'c'))
  writer.cork()
  writer.write('d', 'latin1')
  writer.end()
  const late = once(writer, 'error')
  writer.write('e', 'latin1')
  t.match(await late, [{ code: 'ERR_STREAM_WRITE_AFTER_END' }])
  t.equal(writer.bytesWritten, maxDirectBytes + 5)
  t.equal(await text(reader), `äb${'c'.repeat(maxDirectBytes + 1)}d`)
})
