import type { Authenticator } from '../../src/server/http/access/authenticator.js'
import { type HttpOptions, httpDefaults } from '../../src/server/http/limits.js'
import { ClientPort } from '../../src/server/node/client-port.js'
import { FakeNode } from './fake-node.js'
import { testDefaults } from './limits.js'
import { RawConnection, type Reply } from './raw-connection.js'
import { expectStatus } from './request.js'

interface Teardown {
  teardown(end: () => Promise<void>): void
}

/** A server before a fake node, and the connections that a test opens. All of it closes after the test. */
export class TestServer {
  /** Options of all stages of a test file. */
  static options: Partial<HttpOptions> = {}

  readonly node = new FakeNode()
  readonly server: ClientPort
  readonly #wires: RawConnection[] = []
  port = 0

  private constructor(options: Partial<HttpOptions>, authenticator: Authenticator | undefined) {
    // Node.js sees later that a client has closed a TLS connection. The test need not wait for that.
    const lingerMs = RawConnection.tls ? 20 : httpDefaults.lingerMs
    const all = { ...httpDefaults, ...testDefaults.loadShedding.http, lingerMs, ...TestServer.options, ...options }
    this.server = new ClientPort({ node: this.node, authenticator, options: all, tls: RawConnection.tls })
  }

  static async set(t: Teardown, options: Partial<HttpOptions> = {}, guard?: Authenticator): Promise<TestServer> {
    const server = new TestServer(options, guard)
    server.port = (await server.server.listen(['127.0.0.1'], 0)).port
    t.teardown(() => server.strike())
    return server
  }

  async open(): Promise<RawConnection> {
    const connection = await RawConnection.open(this.port)
    this.#wires.push(connection)
    return connection
  }

  /** One request on a connection of its own. */
  async ask(method: string, target: string, body?: string | Uint8Array, headers?: readonly string[]): Promise<Reply> {
    const connection = await this.open()
    const reply = await connection.send(method, target, body, headers).reply()
    connection.close()
    return reply
  }

  post(target: string, body: string | Uint8Array, headers?: readonly string[]): Promise<Reply> {
    return this.ask('POST', target, body, headers)
  }

  /** Resolves after one request, by which time the server has read what other connections sent before. */
  async roundTrip(): Promise<void> {
    const { status, body } = await this.ask('GET', '/livez')
    await expectStatus({ status, text: body })
  }

  async strike(): Promise<void> {
    for (const connection of this.#wires) connection.close()
    await this.server.close(0)
  }
}
