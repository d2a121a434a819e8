// A client that closes its sending side still gets the responses that are due.
import { readFileSync } from 'node:fs'
import { connect as connectPlain, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { type Test, test } from 'tap'
import type { Authenticator, Identity } from '../../../../src/server/http/access/authenticator.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { ResultHandler } from '../../../../src/server/http/node-handle.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { Authority } from '../../../support/certificates.js'
import { compare } from '../../../support/compare.js'
import { FakeNode } from '../../../support/fake-node.js'
import { testDefaults } from '../../../support/limits.js'
import { scratchFolder } from '../../../support/scratch-folder.js'
import { until } from '../../../support/until.js'
import { message, post, waits } from './compare-paths.js'

const ways = ['fast path', 'node:http', 'fast path with TLS', 'node:http with TLS'] as const

type Way = (typeof ways)[number]

const publish = post('/main/bus/publish', message)
const poll = post('/main/bus/poll', waits)
const livez = 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n'
const chunked = post(
  '/main/bus/publish',
  `${message.length.toString(16)}\r\n${message}\r\n0\r\n\r\n`,
  'Transfer-Encoding: chunked',
)

/** A server that confirms publishes when the test says so. Its clients close their sending side. */
class Fixture {
  readonly node = new FakeNode()
  readonly #server: ClientPort
  readonly #ca: string | undefined
  #port = 0

  private constructor(way: Way, authenticator: Authenticator | undefined) {
    this.node.outcome = () => undefined
    const authority = way.endsWith('TLS') ? new Authority(scratchFolder(), 'ca') : undefined
    const files = authority?.issue('node')
    this.#ca = authority?.pem
    const tls = files && { cert: readFileSync(files.cert, 'utf8'), key: readFileSync(files.key, 'utf8') }
    const options = {
      ...httpDefaults,
      ...testDefaults.loadShedding.http,
      lingerMs: 20,
      fastPath: way.startsWith('fast path'),
    }
    this.#server = new ClientPort({ node: this.node, options, tls, authenticator })
  }

  static async set(t: Test, way: Way, guard?: Authenticator): Promise<Fixture> {
    const fixture = new Fixture(way, guard)
    fixture.#port = (await fixture.#server.listen(['127.0.0.1'], 0)).port
    t.teardown(() => fixture.#server.close(0))
    return fixture
  }

  /**
   * Sends the bytes and closes the sending side. Resolves with the statuses of the responses once the connection is
   * closed.
   */
  send(text: string): Promise<readonly string[]> {
    return new Promise((resolve, reject) => {
      const to = { port: this.#port, host: '127.0.0.1', allowHalfOpen: true }
      const socket: Socket = this.#ca === undefined ? connectPlain(to) : connectTls({ ...to, ca: this.#ca })
      let responses = ''
      socket.on('data', (chunk) => {
        responses += chunk
      })
      socket.on('error', reject)
      socket.on('close', () => resolve([...responses.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => status ?? '')))
      socket.end(text)
    })
  }

  get connections(): number | undefined {
    return this.#server.counters()['http_connections']
  }

  /** Waits for this many publishes, and confirms them some turns after the clients have closed their sending side. */
  async confirm(count: number): Promise<void> {
    const outcome = { ok: true, ids: ['id'], replicas: 3, duplicates: [false] } as const
    for (let n = 0; n < count; n++) {
      const { publisher } = await until('published', () => this.node.publishes[n])
      for (let i = 0; i < 20; i++) await new Promise((resolve) => setTimeout(resolve, 1))
      ;(publisher as ResultHandler).settle({ type: 'published', publisher, outcome })
    }
  }
}

for (const way of ways) {
  test(`a client that closes its sending side gets the responses that are due: ${way}`, async (t) => {
    const rows: readonly (readonly [name: string, text: string, publishes: number, responses: readonly string[]])[] = [
      ['a publish', publish, 1, ['200']],
      ['in chunks', chunked, 1, ['200']],
      ['HTTP/1.0', publish.replace('1.1', '1.0'), 1, ['200']],
      ['Connection: close', post('/main/bus/publish', message, 'Connection: close'), 1, ['200']],
      ['a notification', post('/main/bus/notify', '{"title":"x","user":1}'), 1, ['200']],
      ['with a line end behind it', `${publish}\r\n`, 1, ['200']],
      ['several', publish + publish + publish, 3, ['200', '200', '200']],
      ['a health check behind it', publish + livez, 1, ['200', '200']],
      ['a publish behind a health check', livez + publish, 1, ['200', '200']],
      ['a poll behind it, which waits', publish + poll, 1, ['200']],
      ['a part of a request behind it', publish + publish.slice(0, -5), 1, ['200', '400']],
      ['garbage behind it', `${publish}garbage\r\n\r\n`, 1, ['200', '400']],
    ]
    for (const [name, text, publishes, responses] of rows) {
      const fixture = await Fixture.set(t, way)
      const statuses = fixture.send(text)
      await fixture.confirm(publishes)
      t.strictSame(await statuses, responses, name)
      await until('nobody waits', () => fixture.node.waiting.size === 0)
      await until('the connection is gone', () => fixture.connections === 0)
    }
  })

  test(`a waiting poll is cancelled when its client closes its sending side: ${way}`, async (t) => {
    const fixture = await Fixture.set(t, way)
    for (const text of [poll, livez + poll, poll + livez]) {
      await fixture.send(text)
      await until('nobody waits', () => fixture.node.waiting.size === 0)
      await until('the connection is gone', () => fixture.connections === 0)
    }
    compare(t, fixture.node.polls.length, '>', 0)
  })

  test(`the same holds if the client closes before it is authenticated: ${way}`, async (t) => {
    const identity: Identity = { authorizeChannels: (channels) => channels }
    const admitted: (() => void)[] = []
    const admit = (): Promise<Identity> => new Promise((resolve) => admitted.push(() => resolve(identity)))
    const guard: Authenticator = { admit, validMs: Number.POSITIVE_INFINITY, close: () => {}, counters: () => ({}) }
    const fixture = await Fixture.set(t, way, guard)
    const clients = [
      fixture.send(poll),
      fixture.send(publish),
      fixture.send('GET /main/bus/events?channel=a HTTP/1.1\r\nHost: h\r\n\r\n'),
    ]
    await until('all wait for authentication', () => admitted.length === 3)
    for (let i = 0; i < 20; i++) await new Promise((resolve) => setTimeout(resolve, 1))
    for (const resolve of admitted) resolve()
    await fixture.confirm(1)
    const [, published] = await Promise.all(clients)
    t.strictSame(published, ['200'])
    await until('the connections are gone', () => fixture.connections === 0)
    t.equal(fixture.node.waiting.size, 0)
  })
}
