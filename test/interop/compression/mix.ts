// Sends a random mix of messages to WebSocket clients, directly and through each shipped proxy configuration, and
// checks that they have decoded every message exactly. The mix has three channels, all sizes, a late join, resumes, and
// stalls during which ordinary messages are skipped and ephemeral ones are dropped.
import { isDeepStrictEqual } from 'node:util'
import type { Test } from 'tap'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { NodeClient } from '../../support/node-client.js'
import { readText } from '../../support/paths.js'
import { expectStatus } from '../../support/request.js'
import { seed } from '../../support/seed.js'
import { serve } from '../../support/serve.js'
import { startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { proxies, startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'

/** A message of the mix. A client subscribes to `late` when it sees `join`, and each channel ends with `end`. */
export interface Payload {
  readonly channel: string
  readonly n: number
  readonly text: string
  readonly join?: true
  readonly end?: true
  readonly isEphemeral?: true
}

/** A client at one URL. `receive` resolves with what it has received, once the mix has ended. */
export interface Receiver {
  readonly name: string
  receive(): Promise<readonly Payload[]>
}

export const channels = ['a', 'b', 'late']

const words = ['order', 'Zoë', '東京', '🙂', '"type":"message","subscription":', '\0', '\n', '\\']

export class Mix {
  readonly #prng = new Prng(`${seed}/compression`)
  readonly #sent: Payload[] = []
  readonly #receivers: Receiver[] = []
  #stalls = 0
  /** The words of each channel's latest message. */
  readonly #states = new Map<string, string[]>()

  private constructor(
    private readonly t: Test,
    private readonly nodes: readonly NodeRuntime[],
    /** The WebSocket URLs of a node and of the proxies, by name. */
    readonly urls: Readonly<Record<string, string>>,
  ) {}

  static async start(t: Test): Promise<Mix> {
    const nodes = await startNodes(t, 3, {
      corsOrigin: ['*'],
      balance: 'off',
      deltaChannels: ['*'],
      retentionCount: 1000,
    })
    const nodeUrls = nodes.map(({ url }) => url)
    const urls: Record<string, string> = { directly: nodeUrls[1] as string }
    for (const proxy of proxies) urls[`behind ${proxy}`] = await startProxy(Site.bare(t), proxy, nodeUrls)
    const entries = Object.entries(urls).map(([name, url]) => [name, url.replace('http', 'ws')])
    return new Mix(t, nodes, Object.fromEntries(entries))
  }

  add(receiver: Receiver): void {
    this.#receivers.push(receiver)
  }

  /**
   * Expects a program like `receiver.js` at each URL. Returns its argument, which maps the channel of each report to
   * the URL of the socket.
   */
  addProgram(name: string): string {
    const targets = Object.entries(this.urls).map(([way, url]) => {
      this.add({ name: `${name} ${way}`, receive: () => this.#readReport(`${name} ${way}`) })
      return [`${name} ${way}`, `${url}/main/bus/socket`]
    })
    return JSON.stringify(Object.fromEntries(targets))
  }

  /** Returns the URL of a page that runs `receiver.js`. */
  async addPage(name: string): Promise<string> {
    const script = `${readText('test/interop/compression/receiver.js')}\nreceiveAll(WebSocket, ${this.addProgram(name)})`
    const { host } = await serve(this.t, (_request, response) => {
      response.setHeader('Content-Type', 'text/html; charset=utf-8').end(`<script type="module">${script}</script>`)
    })
    return `http://${host}/`
  }

  /** Sends the mix, and checks what each client has received. */
  async run(): Promise<void> {
    await this.#waitForSubscriptions(2)
    await this.#publishSome(10, ['a', 'b'])
    await this.#publish('a', 600, { join: true })
    await this.#waitForSubscriptions(3)

    for (const event of this.#prng.shuffled(['resume', 'resume', 'stall', 'stall'])) {
      await this.#publishSome(10)
      if (event === 'resume') await this.#cutConnections()
      else await this.#stall()
    }
    await this.#publishSome(10)
    for (const channel of channels) await this.#publish(channel, 600, { end: true })

    const hasCompression = this.#connections.every(({ compression }) => compression)
    this.t.ok(hasCompression, 'every client has negotiated compression')
    for (const receiver of this.#receivers) this.#check(receiver.name, await receiver.receive())
  }

  #check(name: string, received: readonly Payload[]): void {
    const { t } = this
    const damaged = received.filter((payload) => !isDeepStrictEqual(payload, this.#sent[payload.n]))
    t.strictSame(
      damaged.map(({ n }) => n),
      [],
      `${name}: every message is exact`,
    )
    const listOrdinary = (all: readonly Payload[]): number[][] =>
      channels.map((name) =>
        all.filter(({ channel, isEphemeral }) => channel === name && !isEphemeral).map(({ n }) => n),
      )
    t.strictSame(listOrdinary(received), listOrdinary(this.#sent), `${name}: none is missing`)
    t.ok(
      received.some(({ isEphemeral, text }) => isEphemeral && text.length > 2000),
      `${name}: ephemeral ones arrive`,
    )
    // A client that resumes gets the newest ephemeral messages again.
    const distinct = new Set(received.map(({ n }) => n))
    t.ok(distinct.size < this.#sent.length, `${name}: and some are dropped`)
  }

  get #connections() {
    return this.nodes.flatMap(({ http }) => [...http.server.pushRegistry.connections])
  }

  async #waitForSubscriptions(each: number): Promise<void> {
    const count = (): number =>
      this.#connections.flatMap(({ subscriptions }) => subscriptions).filter(({ isCurrent }) => isCurrent).length
    await until(`all clients have ${each} subscriptions`, () => count() === each * this.#receivers.length)
  }

  /** Closes the connections, and publishes while their clients resume. */
  async #cutConnections(): Promise<void> {
    await this.#waitForSubscriptions(3)
    for (const { socket } of this.#connections) socket.destroy()
    await this.#publishSome(3)
    await this.#waitForSubscriptions(3)
  }

  /** Holds back the output of connections until their send buffers are full, and publishes meanwhile. */
  async #stall(): Promise<void> {
    // The first stall affects all connections. The next one spares some, whose dictionaries then differ.
    const stalled = this.#connections.filter((_, i) => i % 4 >= this.#stalls)
    this.#stalls++
    for (const { socket } of stalled) socket.cork()
    while (!stalled.every(({ socket }) => socket.writableNeedDrain)) await this.#publish('b', 100_000)
    await this.#publishSome(6)
    for (const { socket } of stalled) socket.uncork()
    await this.#waitForSubscriptions(3)
  }

  /** Publishes mostly in runs on one channel, so that messages refer to each other. */
  async #publishSome(count: number, names = channels): Promise<void> {
    const prng = this.#prng
    let channel = prng.pick(names)
    for (let i = 0; i < count; i++) {
      if (prng.chance(0.3)) channel = prng.pick(names)
      const length = prng.pick([10, 450, 3000, 3000, 3000, 12_000, 28_000, 45_000])
      await this.#publish(channel, length)
      if (i % 2 === 0) await this.#publish(channel, prng.pick([10, 3000, 3000]), { isEphemeral: true })
    }
  }

  /** Publishes a text of about this length, which differs in a few words from the channel's previous one. */
  async #publish(channel: string, length: number, marks: Partial<Payload> = {}): Promise<void> {
    const prng = this.#prng
    const createWord = (): string => (prng.chance(0.1) ? prng.pick(words) : prng.below(2 ** 31).toString(36))
    const previous = this.#states.get(channel) ?? []
    const state = Array.from({ length: length / 7 }, (_, i) => (prng.chance(0.97) && previous[i]) || createWord())
    this.#states.set(channel, state)

    const message = { channel, n: this.#sent.length, text: state.join(' '), ...marks }
    this.#sent.push(message)
    const body = JSON.stringify({ channel, message, ephemeral: marks.isEphemeral })
    await expectStatus(new NodeClient(this.t, prng.pick(this.nodes)).post('publish', body))
  }

  /** Returns the messages that a program has sent back to the channel of its report. */
  async #readReport(channel: string): Promise<readonly Payload[]> {
    const query = `?from=earliest&channel=${encodeURIComponent(channel)}`
    const reader = new NodeClient(this.t, this.nodes[0] as NodeRuntime).socket(query)
    const list = () =>
      reader.frames.items.flatMap(({ message }) => (message as { payload?: Payload } | undefined)?.payload ?? [])
    await until(`the report of ${channel}`, () => list().filter(({ end }) => end).length === channels.length)
    reader.close()
    return list()
  }
}
