import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'

export interface Asked {
  readonly method: string
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
  /** The number of the socket. */
  readonly address: string
}

export interface Answered {
  readonly status?: number
  readonly headers?: { readonly [name: string]: string }
  readonly body?: string | Buffer
}

/** Decides the response: an answer, `hang` for none, or `cut` to break the connection in the middle. */
export type Script = (asked: Asked, count: number) => Answered | 'hang' | 'cut'

/** A server that gives answers which a real node seldom gives. */
export class FakeServer {
  readonly asked: Asked[] = []
  readonly #server: Server

  private constructor(script: Script) {
    this.#server = createServer((request, response) => {
      const chunks: Buffer[] = []
      request.on('data', (chunk: Buffer) => chunks.push(chunk))
      request.on('end', () => {
        const { method = '', url: path = '', headers } = request
        const address = request.socket.remoteAddress ?? ''
        const asked = { method, path, headers, body: Buffer.concat(chunks).toString(), address }
        this.asked.push(asked)
        const said = script(asked, this.asked.length)
        if (said === 'cut') request.socket.destroy()
        else if (said !== 'hang') response.writeHead(said.status ?? 200, said.headers ?? {}).end(said.body ?? '{}')
      })
    })
  }

  static async listen(script: Script, host = '127.0.0.1'): Promise<FakeServer> {
    const fake = new FakeServer(script)
    await new Promise<void>((resolve) => fake.#server.listen(0, host, resolve))
    return fake
  }

  get url(): string {
    const { address, port } = this.#server.address() as AddressInfo
    return `http://${address}:${port}`
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}
