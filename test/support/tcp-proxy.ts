import { connect, createServer, type Server, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { host } from './free-port.js'

interface Teardown {
  teardown(end: () => void): void
}

/**
 * A TCP proxy before a port. It refuses connections until it is opened, and the test can cut them. With TLS, it lets
 * plain clients reach a port that speaks TLS.
 */
export class TcpProxy {
  readonly #server: Server
  readonly #ends = new Set<Socket>()
  #to: number | undefined
  port = 0

  private constructor(readonly tls: boolean) {
    this.#server = createServer((near) => this.#join(near))
  }

  static async open(t: Teardown, tls = false): Promise<TcpProxy> {
    const proxy = new TcpProxy(tls)
    await new Promise<void>((resolve) => proxy.#server.listen(0, host, resolve))
    const address = proxy.#server.address()
    proxy.port = typeof address === 'object' && address ? address.port : 0
    t.teardown(() => {
      proxy.cut()
      proxy.#server.close()
    })
    return proxy
  }

  /** Forwards new connections to this port, or closes them if it is undefined. */
  lay(port: number | undefined): void {
    this.#to = port
  }

  /** Accepts connections again. */
  cut(): void {
    for (const end of this.#ends) end.destroy()
  }

  /** Stops forwarding on the open connections, without closing them. */
  silence(): void {
    for (const end of this.#ends) end.unpipe()
  }

  #join(near: Socket): void {
    if (this.#to === undefined) {
      near.destroy()
      return
    }
    const far = this.tls ? connectTls({ port: this.#to, host, rejectUnauthorized: false }) : connect(this.#to, host)
    near.pipe(far).pipe(near)
    for (const [end, other] of [
      [near, far],
      [far, near],
    ] as const) {
      this.#ends.add(end)
      end.on('error', () => {})
      end.on('close', () => {
        this.#ends.delete(end)
        other.destroy()
      })
    }
  }
}
