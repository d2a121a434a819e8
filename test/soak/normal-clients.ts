// Well-behaved clients, whose messages and latencies show whether a node under attack still does its work.

import { Agent, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { clock, createFaultCounts, createMessage, type DeliveryFaults, SequenceCheck } from '../../bench/message.js'
import { createNetwork } from '../../bench/network.js'
import { upTo } from '../../bench/plan.js'
import { MinimalSubscriber } from '../../bench/subscriber.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { seed } from '../support/seed.js'

export interface Latencies {
  /** In milliseconds: until a publish is acknowledged, and until its message is read. */
  readonly acknowledged: readonly number[]
  readonly delivered: readonly number[]
}

/** Time between two messages of a publisher. */
const intervalMs = 100

const transports = ['poll', 'sse', 'ws'] as const

export const normalClientPairs = 24

/** Each channel has one client that publishes steadily and one that reads. */
export class NormalClients {
  readonly #url: string
  readonly #subscribers: readonly MinimalSubscriber[]
  /** Messages by channel. */
  readonly #published = upTo(normalClientPairs).fill(0)
  readonly #acknowledged: number[] = []
  readonly #delivered: number[] = []
  readonly #faults = createFaultCounts()
  readonly #agent = new Agent({ keepAlive: true })
  #publishing: readonly Promise<void>[] = []
  #isPublishing = true
  readonly #errors: string[] = []

  private constructor(port: number) {
    this.#url = `http://127.0.0.1:${port}`
    const open = createNetwork((trouble) => this.#errors.push(`subscribe: ${JSON.stringify(trouble)}`))
    this.#subscribers = upTo(normalClientPairs).map((i) => {
      const transport = transports[i % transports.length] ?? 'poll'
      return new MinimalSubscriber(
        { open, servers: [this.#url], tenant: 'main', transport, token: undefined, from: 'now' },
        {
          channels: [`normal-${i}`],
          check: new SequenceCheck([i], this.#faults),
          onMessage: ([, , plannedAt]) => this.#delivered.push(clock() - plannedAt),
        },
      )
    })
  }

  static async start(port: number): Promise<NormalClients> {
    const clients = new NormalClients(port)
    await Promise.all(clients.#subscribers.map(({ ready }) => ready))
    clients.#publishing = upTo(normalClientPairs).map((i) => clients.#publish(i))
    return clients
  }

  /** Returns the latencies since the last call. */
  takeLatencies(): Latencies {
    return { acknowledged: this.#acknowledged.splice(0), delivered: this.#delivered.splice(0) }
  }

  /** Stops publishing. Resolves when all publishes have a response. */
  async stopPublishing(): Promise<void> {
    this.#isPublishing = false
    await Promise.all(this.#publishing)
  }

  get hasReadAll(): boolean {
    return this.#subscribers.every(({ check }) => check.isComplete(this.#published))
  }

  /**
   * Messages that have not arrived by now count as lost. `errors` lists failed requests and broken push connections.
   */
  get faults(): DeliveryFaults & { readonly errors: readonly string[] } {
    for (const { check } of this.#subscribers) check.countMissing(this.#published)
    return { ...this.#faults, errors: this.#errors }
  }

  close(): void {
    this.#isPublishing = false
    this.#agent.destroy()
    for (const subscriber of this.#subscribers) subscriber.close()
  }

  async #publish(i: number): Promise<void> {
    for (let at = Math.ceil(clock() + new Prng(`${seed} publisher ${i}`).between(0, intervalMs)); ; at += intervalMs) {
      await sleep(Math.max(0, Math.ceil(at - clock())))
      if (!this.#isPublishing) return
      const n = (this.#published[i] ?? 0) + 1
      const body = JSON.stringify({ channel: `normal-${i}`, message: createMessage([i, n, at], 200) })
      // Each publisher has an address of its own, so the node sees separate clients.
      const problem = await this.#post(body, `127.0.1.${i + 1}`)
      if (problem === undefined) {
        this.#published[i] = n
        this.#acknowledged.push(clock() - at)
      } else this.#errors.push(`publish: ${problem}`)
    }
  }

  /** Resolves with the error response or the network error, or with undefined on success. */
  #post(body: string, localAddress: string): Promise<string | undefined> {
    const options = {
      method: 'POST',
      agent: this.#agent,
      localAddress,
      headers: { 'content-type': 'application/json' },
    }
    return new Promise((resolve) => {
      request(`${this.#url}/main/bus/publish`, options, async (response) => {
        const reply = await text(response).catch(String)
        resolve(response.statusCode === 200 ? undefined : reply)
      })
        .on('error', (error) => resolve(String(error)))
        .end(body)
    })
  }
}
