// Splits large writes to a TLS socket into single records.
//
// Node.js encrypts a whole write into one buffer, and keeps that buffer until the connection closes. After one page of
// history, an idle connection would therefore take five times its usual memory.
// `test/findings/node-tls-socket-keeps-its-largest-write-buffer.sh` shows this.
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import { missing } from '../../../shared/missing.js'

/** The most plaintext that fits into one TLS record (RFC 8446, section 5.1). */
export const maxRecordBytes = 2 ** 14

type Chunk = string | Buffer
type Write = { chunk: Chunk; encoding: BufferEncoding }
type Callback = (error?: Error | null) => void

/** Makes the socket encrypt each record only after it has sent the previous one. */
export const splitLargeWrites = (socket: Socket): void => {
  socket._write = write
  socket._writev = writeMany
}

/** Implements `Writable._write`. Strings are split by character, which is exact because the port writes only latin1. */
function write(this: Socket, chunk: Chunk, encoding: BufferEncoding, done: Callback): void {
  if (chunk.length <= maxRecordBytes) {
    TLSSocket.prototype._write.call(this, chunk, encoding, done)
    return
  }
  write.call(this, chunk.slice(0, maxRecordBytes), encoding, (error) => {
    if (error) done(error)
    else write.call(this, chunk.slice(maxRecordBytes), encoding, done)
  })
}

/**
 * Implements `Writable._writev`, which gets the writes that were buffered meanwhile. Only as many are joined as fit
 * into one record. All subscribers share the buffer of a large message, and a copy for each would exhaust the heap.
 */
function writeMany(this: Socket, writes: Write[], done: Callback): void {
  let joined = ''
  let count = 0
  for (const { chunk } of writes) {
    if (joined.length + chunk.length > maxRecordBytes) break
    joined += chunk.toString('latin1')
    count++
  }

  const first: Write = count > 0 ? { chunk: joined, encoding: 'latin1' } : (writes[0] ?? missing())
  const rest = writes.slice(Math.max(1, count))
  write.call(this, first.chunk, first.encoding, (error) => {
    if (error || rest.length === 0) done(error)
    else writeMany.call(this, rest, done)
  })
}
