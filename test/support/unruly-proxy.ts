// An HTTP proxy that misbehaves as firewalls and middleboxes do. A test may change its faults at any time.
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import type { Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { compressedBit, findLengthEnd, readPayloadLength } from '../../src/server/runtime/frame-head.js'
import { host } from './free-port.js'
import { serve } from './serve.js'
import type { Teardown } from './test-nodes.js'

export interface Faults {
  /** A request with a larger body gets the status `tooLargeStatus`, which is 403 by default. */
  maxBodyBytes?: number
  tooLargeStatus?: number
  webSockets?: 'pass' | 'block' | 'close at a compressed frame' | 'close at a frame of the client'
  /** Says what happens to the next request that is not too large. */
  chooseFate?: () => 'pass' | 'refuse' | 'lose request' | 'lose response'
}

/** With this header, a node reveals no address by which a client could bypass the proxy. */
const forwarded = { 'x-forwarded-for': host }

export class UnrulyProxy {
  url = ''
  /** How often each fault has happened. */
  readonly counts = { tooLarge: 0, compressed: 0, unlucky: 0 }
  readonly #sockets = new Set<Duplex>()

  private constructor(
    private readonly port: number,
    public faults: Faults,
  ) {}

  /** Starts a proxy in front of the server at `url`, which is on this machine. */
  static async start(t: Teardown, url: string, faults: Faults): Promise<UnrulyProxy> {
    const proxy = new UnrulyProxy(Number(new URL(url).port), faults)
    const server = createServer((incoming, response) =>
      proxy.#forward(incoming, response).catch(() => response.destroy()),
    )
    server.on('connection', (socket) => {
      proxy.#sockets.add(socket)
      socket.on('close', () => proxy.#sockets.delete(socket))
    })
    server.on('upgrade', (incoming, socket) => proxy.#tunnel(incoming, socket))
    proxy.url = `http://${(await serve(t, server)).host}`
    t.teardown(() => proxy.cut())
    return proxy
  }

  /** Closes all open connections. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  async #forward(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await buffer(incoming)
    const { maxBodyBytes = Number.POSITIVE_INFINITY, tooLargeStatus = 403, chooseFate } = this.faults
    if (body.length > maxBodyBytes) {
      this.counts.tooLarge++
      response.writeHead(tooLargeStatus).end('<h1>Blocked</h1>')
      return
    }

    const fate = chooseFate?.() ?? 'pass'
    if (fate !== 'pass') this.counts.unlucky++
    if (fate === 'refuse') return void response.writeHead(502).end()
    if (fate === 'lose request') return void response.destroy()

    const { method, url: path } = incoming
    const headers = { ...incoming.headers, ...forwarded }
    const outgoing = request({ host, port: this.port, method, path, headers, agent: false }, (reply) => {
      reply.on('error', () => response.destroy())
      if (fate === 'lose response') response.destroy()
      else reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers))
    })
    outgoing.on('error', () => response.destroy())
    response.on('close', () => outgoing.destroy())
    outgoing.end(body)
  }

  #tunnel({ url, headers }: IncomingMessage, near: Duplex): void {
    near.on('error', () => {})
    if (this.faults.webSockets === 'block') {
      near.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n')
      return
    }

    const far = connect(this.port, host)
    const lines = Object.entries({ ...headers, ...forwarded }).map(([name, value]) => `${name}: ${value}\r\n`)
    far.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`)
    far.on('error', () => {}).on('close', () => near.end())
    near.on('close', () => far.destroy())
    if (this.faults.webSockets === 'close at a frame of the client') near.once('data', () => far.destroy())
    else near.pipe(far)

    // Pass on the head of the response, and then one whole frame at a time.
    let unsent = Buffer.alloc(0)
    let isHead = true
    far.on('data', (chunk: Buffer) => {
      unsent = Buffer.concat([unsent, chunk])
      for (;;) {
        const length = isHead ? measureHead(unsent) : measureFrame(unsent)
        if (length > unsent.length) return
        const isCompressed = !isHead && ((unsent[0] ?? 0) & compressedBit) !== 0
        if (isCompressed && this.faults.webSockets === 'close at a compressed frame') {
          this.counts.compressed++
          far.destroy()
          return
        }
        near.write(unsent.subarray(0, length))
        unsent = unsent.subarray(length)
        isHead = false
      }
    })
  }
}

/** These two return the length of what the bytes begin with, or Infinity if that is not known yet. */
const measureHead = (bytes: Buffer): number =>
  bytes.includes('\r\n\r\n') ? bytes.indexOf('\r\n\r\n') + 4 : Number.POSITIVE_INFINITY

const measureFrame = (bytes: Buffer): number => {
  const headLength = findLengthEnd(bytes[1] ?? 0)
  return bytes.length < headLength ? Number.POSITIVE_INFINITY : headLength + readPayloadLength(bytes, 0)
}
