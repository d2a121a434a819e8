// Connects the real client to a simulated node. The node reads and writes real HTTP and WebSocket bytes on a socket that
// exists only in virtual time.
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { NetworkInput } from '../../../src/sdk/client/core/network.js'
import type { ConnectEffect, FetchEffect, OpenIo } from '../../../src/sdk/client/io.js'
import type { Process } from '../clock.js'
import type { Cluster } from './cluster.js'

/** Omits a property from each member of a union. */
type Event = NetworkInput extends infer Each ? (Each extends unknown ? Omit<Each, 'io'> : never) : never

const opcodes = { text: 1, close: 8, ping: 9, pong: 10 }

/** Encodes a client's frame. Its mask is zero, which leaves the payload as it is. All texts here are ASCII. */
const encodeFrame = (opcode: number, text: string): string => {
  const { length } = text
  const size = length < 126 ? [length | 0x80] : [126 | 0x80, length >> 8, length & 0xff]
  return String.fromCharCode(0x80 | opcode, ...size, 0, 0, 0, 0) + text
}

const encodeRequest = (effect: FetchEffect | ConnectEffect): string => {
  const { host, pathname, search } = new URL(effect.url)
  const {
    method,
    headers,
    body = '',
  } = effect.type === 'fetch'
    ? { ...effect, headers: { ...effect.headers, 'content-length': effect.body?.length ?? 0 } }
    : {
        method: 'GET',
        body: '',
        headers: {
          connection: 'upgrade',
          upgrade: 'websocket',
          'sec-websocket-version': 13,
          'sec-websocket-key': btoa('0123456789abcdef'),
          'sec-websocket-protocol': 'carillon.v1',
          authorization: `Bearer ${effect.token}`,
        },
      }
  const lines = Object.entries({ host, ...headers }).map(([name, value]) => `${name}: ${value}\r\n`)
  return `${method} ${pathname}${search} HTTP/1.1\r\n${lines.join('')}\r\n${body}`
}

/** Turns the bytes of a response, an SSE stream or a WebSocket into the client's events. */
class ResponseReader {
  #text = ''
  #head: string | undefined

  constructor(
    private readonly emit: (event: Event) => void,
    private readonly write: (bytes: string) => void,
  ) {}

  read(bytes: string): void {
    this.#text += bytes
    if (this.#head === undefined) {
      const end = this.#text.indexOf('\r\n\r\n')
      if (end < 0) return
      this.#head = this.#text.slice(0, end)
      this.#text = this.#text.slice(end + 4)
      if (this.#status === 101) this.emit({ type: 'opened' })
    }

    const [, length] = /content-length: (\d+)/i.exec(this.#head) ?? []
    if (this.#status === 101) this.#readFrames()
    else if (length === undefined) this.#readEvents()
    else if (this.#text.length >= Number(length))
      this.emit({ type: 'response', reply: { status: this.#status, text: this.#text } })
  }

  get #status(): number {
    return Number(this.#head?.split(' ')[1])
  }

  /** A node writes whole events, so the lines of chunked encoding can simply be skipped. */
  #readEvents(): void {
    const texts = [...this.#text.matchAll(/^data: (.*)$/gm)].map(([, data = '']) => data)
    this.#text = ''
    this.emit({ type: 'frames', texts })
  }

  /** A node writes whole frames. None here has 64 KiB. */
  #readFrames(): void {
    const texts: string[] = []
    while (this.#text !== '') {
      const [first = 0, size = 0, high = 0, low = 0] = [0, 1, 2, 3].map((at) => this.#text.charCodeAt(at))
      const start = size === 126 ? 4 : 2
      const end = start + (size === 126 ? (high << 8) | low : size)
      const payload = this.#text.slice(start, end)
      this.#text = this.#text.slice(end)
      const opcode = first & 0x0f
      if (opcode === opcodes.text) texts.push(payload)
      else if (opcode === opcodes.ping) this.write(encodeFrame(opcodes.pong, payload))
      else if (opcode === opcodes.close) this.write(encodeFrame(opcodes.close, ''))
    }
    if (texts.length > 0) this.emit({ type: 'frames', texts })
  }
}

/** Returns the I/O of a client that runs in this process. */
export const connectTo =
  (cluster: Cluster, client: Process): OpenIo =>
  (effect, emitInput) => {
    const { clock, prng } = cluster
    const node = cluster.nodes.get(new URL(effect.url).hostname)
    const latencyMs = prng.chance(0.03) ? prng.integer(100, 600) : prng.integer(1, 30)
    const emit = (event: Event): void => emitInput({ ...event, io: effect.io })
    const toClient = (arrive: () => void): void => void clock.after(latencyMs, client, arrive)
    if (!node?.runtime || node.process.isKilled) {
      toClient(() => emit({ type: 'failed', failure: { reason: 'connection refused' } }))
      return { abort() {} }
    }

    const { runtime } = node
    const toNode = (arrive: () => void): void => void clock.after(latencyMs, node.process, arrive)
    const write = (bytes: string): void => toNode(() => socket.push(Buffer.from(bytes, 'latin1')))
    const reader = new ResponseReader(emit, write)
    const reset = (): void => {
      node.onKilled.delete(reset)
      toClient(() => emit({ type: 'failed', failure: { reason: 'the connection was closed', inDoubt: true } }))
    }
    const socket = new Duplex({
      read() {},
      writev(chunks, done) {
        const bytes = chunks.map(({ chunk }) => chunk.toString('latin1')).join('')
        toClient(() => reader.read(bytes))
        done()
      },
      final(done) {
        reset()
        done()
      },
    })
    socket.on('close', reset)
    node.onKilled.add(reset)
    Object.assign(socket, {
      resetAndDestroy: socket.destroy,
      destroySoon: () => socket.end(() => socket.destroy()),
      setTimeout() {},
      setNoDelay() {},
    })

    toNode(() => runtime.http.server.adopt(socket as Socket, '127.0.0.1'))
    write(encodeRequest(effect))
    return { send: ({ text }) => write(encodeFrame(opcodes.text, text)), abort: () => toNode(() => socket.destroy()) }
  }
