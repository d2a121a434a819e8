// Splits large writes to a TLS socket into single records.
//
// Node.js encrypts a whole write into one buffer, and keeps that buffer until the connection closes. After one page of
// history, an idle connection would therefore take five times its usual memory.
// `findings/node-tls-socket-keeps-its-largest-write-buffer.sh` shows this.
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'

/** The most plaintext that fits into one TLS record (RFC 8446, section 5.1). */
export const recordBytes = 2 ** 14

type Chunk = string | Buffer
type Callback = (error?: Error | null) => void

/** Makes the socket encrypt each record only after it has sent the previous one. */
export const splitLargeWrites = (socket: Socket): void => {
  socket._write = write
  socket._writev = writeMany
}

/** Implements `Writable._write`. Strings are split by character, which is exact because the port writes only latin1. */
function write(this: Socket, chunk: Chunk, encoding: BufferEncoding, done: Callback): void {
  if (chunk.length <= recordBytes) {
    TLSSocket.prototype._write.call(this, chunk, encoding, done)
    return
  }
  write.call(this, chunk.slice(0, recordBytes), encoding, (error) => {
    if (error) done(error)
    else write.call(this, chunk.slice(recordBytes), encoding, done)
  })
}

/** Implements `Writable._writev`, which gets the writes that were buffered meanwhile. */
function writeMany(this: Socket, writes: { chunk: Chunk; encoding: BufferEncoding }[], done: Callback): void {
  const texts = writes.map(({ chunk }) => chunk.toString('latin1'))
  write.call(this, texts.join(''), 'latin1', done)
}
