import { connect, type Socket } from 'node:net'
import { connect as connectTls, TLSSocket } from 'node:tls'

/** Receives the status and body of a response. The status is 0 if the connection failed. */
type Done = (status: number, body: string) => void

export const dial = ({ hostname, port, protocol }: URL, localAddress?: string): Socket => {
  const tls = protocol === 'https:'
  const host = hostname.replace(/^\[|\]$/g, '')
  const where = { host, port: Number(port) || (tls ? 443 : 80), ...(localAddress && { localAddress }) }
  return tls ? connectTls({ ...where, servername: hostname }) : connect({ ...where, noDelay: true })
}

/** Resets the connection if possible. Otherwise its port would stay in use for a minute. */
export const hangUp = (socket: Socket): void =>
  void (socket instanceof TLSSocket ? socket.destroy() : socket.resetAndDestroy())

/** Load processes inherit CARILLON_TOKEN with the environment. */
export const credentialsOf = (token = process.env['CARILLON_TOKEN']) =>
  token ? { Authorization: `Bearer ${token}` } : {}

export const credentialsLineOf = (token?: string): string => {
  const { Authorization } = credentialsOf(token)
  return Authorization ? `Authorization: ${Authorization}\r\n` : ''
}

const blank = '\r\n\r\n'

/**
 * An HTTP client with one connection and one request at a time.
 * Node's own client uses more CPU than the measured server. This one understands only the responses of Carillon.
 */
export class HttpClient {
  readonly #url: URL
  readonly #localAddress: string | undefined
  readonly #credentialsLine: string
  #socket: Socket | undefined
  #received: Buffer = Buffer.alloc(0)
  #done: Done | undefined
  #closed = false

  constructor(url: string, localAddress?: string, token?: string) {
    this.#credentialsLine = credentialsLineOf(token)
    this.#url = new URL(url)
    this.#localAddress = localAddress
  }

  post(path: string, body: string, done: Done): void {
    this.#done = done
    const head = `POST ${path} HTTP/1.1\r\nHost: ${this.#url.host}\r\nContent-Type: application/json\r\n`
    this.#open().write(`${head}${this.#credentialsLine}Content-Length: ${Buffer.byteLength(body)}${blank}${body}`)
  }

  close(): void {
    this.#closed = true
    if (this.#socket) hangUp(this.#socket)
  }

  #open(): Socket {
    if (this.#socket) return this.#socket
    const socket = dial(this.#url, this.#localAddress)
    socket.on('data', (chunk: Buffer) => this.#read(chunk))
    socket.on('error', () => {})
    socket.on('close', () => this.#lost())
    this.#socket = socket
    return socket
  }

  #lost(): void {
    this.#socket = undefined
    this.#received = Buffer.alloc(0)
    if (!this.#closed) this.#answer(0, '')
  }

  #read(chunk: Buffer): void {
    const bytes = this.#received.length > 0 ? Buffer.concat([this.#received, chunk]) : chunk
    const headEnd = bytes.indexOf(blank)
    const head = headEnd < 0 ? '' : bytes.toString('latin1', 0, headEnd)
    const bodyAt = headEnd + blank.length
    const end = bodyAt + Number(/^content-length: (\d+)$/im.exec(head)?.[1] ?? 0)
    if (headEnd < 0 || bytes.length < end) {
      this.#received = bytes
      return
    }
    this.#received = Buffer.alloc(0)
    this.#answer(Number(head.slice(9, 12)), bytes.toString('utf8', bodyAt, end))
  }

  #answer(status: number, body: string): void {
    const done = this.#done
    this.#done = undefined
    done?.(status, body)
  }
}
