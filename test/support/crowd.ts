// Clients of every kind on one channel, for tests of load balancing. Each records what it receives, and how often a
// node moved it.
import { Agent, request } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { EventSource } from 'eventsource'
import { WebSocket } from 'ws'
import { Client } from '../../src/sdk/client/client.js'
import type { TransportName } from '../../src/sdk/client/core/options.js'
import { createNetworkIo, type OpenIo } from '../../src/sdk/client/io.js'
import { describeNetworkError } from '../../src/sdk/client/node-errors.js'

export interface CrowdClient {
  readonly kind: string
  /** The `n` of each message, or `gap`. */
  readonly seen: unknown[]
  /** A plain poll cannot tell a move from a stop or a timeout, so it counts none. */
  moves: number
  isReady: boolean
  close(): unknown
}

const createClient = (kind: string): CrowdClient => ({ kind, seen: [], moves: 0, isReady: false, close() {} })

const open = createNetworkIo({
  openSocket: (url, protocols) => new WebSocket(url, protocols, { perMessageDeflate: false }),
  describeFailure: describeNetworkError,
})

/** Library clients and event sources are members of rooms of this size. */
const roomSize = 50

const roomOf = (index: number): string => `presence:crowd:${Math.floor(index / roomSize)}`

const library = (transport: TransportName, network: OpenIo) => (url: string, index: number) => {
  const client = createClient(`library, ${transport}`)
  const countingMoves: OpenIo = (effect, tell) =>
    network(effect, (input) => {
      let text = ''
      if (input.type === 'frames') text = input.texts.join()
      if (input.type === 'response') text = input.reply.text
      if (text.includes('"moved"')) client.moves++
      tell(input)
    })
  const bus = new Client({ servers: [url], transport }, countingMoves)
  const news = bus.subscribe('news', ({ message }) => client.seen.push(message?.['n'] ?? 'gap'))
  bus.presence(roomOf(index).replace('presence:', ''), { member: `user-${index}` })
  void news.ready.then(() => Object.assign(client, { isReady: true }))
  client.close = () => bus.close()
  return client
}

const eventSource = (url: string, index: number): CrowdClient => {
  const client = createClient('EventSource')
  const source = new EventSource(`${url}/main/bus/events?channel=news&channel=${roomOf(index)}&member=user-${index}`)
  source.addEventListener('position', () => Object.assign(client, { isReady: true }))
  source.addEventListener('gap', () => client.seen.push('gap'))
  source.addEventListener('end', ({ data }) => {
    if (JSON.parse(data).error.code === 'moved') client.moves++
  })
  source.addEventListener('message', ({ data }) => {
    const { channel, message } = JSON.parse(data)
    if (channel === 'news') client.seen.push(message.n)
  })
  client.close = () => source.close()
  return client
}

const post = (url: string, agent: Agent, body: object): Promise<string> =>
  new Promise((resolve, reject) => {
    const options = { method: 'POST', agent, headers: { 'content-type': 'application/json' } }
    const sent = request(url, options, (response) => {
      const text = response.toArray().then((chunks) => chunks.join(''))
      text.then(response.statusCode === 200 ? resolve : reject, reject)
    })
    sent.on('error', reject).end(JSON.stringify(body))
  })

/** Polls on one connection of its own. `start` is the cursor to begin with. */
const poller = (isTryton: boolean) => (url: string, _index: number, start: string) => {
  const client = { ...createClient(isTryton ? 'Tryton' : 'long poll'), isReady: true }
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  let isClosed = false
  const poll = async (cursor: string): Promise<string> => {
    const body = isTryton ? { last_message: cursor } : { cursor, timeout: 120 }
    const answer = JSON.parse(
      await post(`${url}/main/bus${isTryton ? '' : '/poll'}`, agent, { channels: ['news'], ...body }),
    )
    if (answer.gap) client.seen.push('gap')
    for (const { message } of answer.messages ?? [answer]) if (message) client.seen.push(message.n)
    return answer.cursor ?? answer.message?.message_id ?? cursor
  }
  const run = async (): Promise<void> => {
    for (let cursor = start; !isClosed;) cursor = await poll(cursor).catch(() => sleep(200, cursor))
  }
  void run()
  client.close = () => {
    isClosed = true
    agent.destroy()
  }
  return client
}

/** Returns all kinds of clients. Those of the library use this network. */
export const createKinds = (network: OpenIo) => ({
  ws: library('ws', network),
  sse: library('sse', network),
  poll: library('poll', network),
  eventSource,
  longPoll: poller(false),
  tryton: poller(true),
})

export const crowdKinds = createKinds(open)

export class Crowd {
  readonly clients: CrowdClient[] = []
  /** Members that have left a room. Nobody should. */
  readonly left: string[] = []
  published = 0
  readonly #bus: Client

  /** `nodes` take the publishes, and tell who leaves a room. */
  constructor(t: { teardown(end: () => unknown): void }, nodes: readonly string[]) {
    this.#bus = new Client({ servers: nodes }, open)
    t.teardown(() => Promise.all([this.#bus.close(), ...this.clients.map((client) => client.close())]))
  }

  /** Opens clients of these kinds in turn. */
  async open(url: string, count: number, kinds = Object.values(crowdKinds)): Promise<void> {
    const { id: start } = await this.#bus.publish('start', {})
    this.#bus.subscribe({ patterns: ['presence:crowd:*'] }, ({ message }) =>
      this.left.push(...(message?.['left'] ?? [])),
    )
    for (let i = 0; i < count; i++) {
      this.clients.push((kinds[i % kinds.length] ?? eventSource)(url, i, start))
      if (i % 10 === 9) await sleep(30)
    }
  }

  get isReady(): boolean {
    return this.clients.every(({ isReady }) => isReady)
  }

  async publish(): Promise<void> {
    await this.#bus.publish('news', { n: this.published + 1 })
    this.published++
  }

  /** The clients that have not received every message exactly once. */
  get wronged(): readonly CrowdClient[] {
    return this.clients.filter(({ seen }) => seen.length !== this.published || seen.some((n, i) => n !== i + 1))
  }

  get maxMoves(): number {
    return Math.max(...this.clients.map(({ moves }) => moves))
  }
}
