// Independent publishers of batches, with a fixed timeout and their own retries, which ignore `Retry-After`.
import { Agent, request } from 'node:http'
import { Agent as TlsAgent } from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import { Prng } from '../../src/tools/verify/prng.js'
import { seed } from '../support/seed.js'

export const attemptTimeoutMs = 5000

const random = new Prng(`${seed}`)

const messages = Array.from({ length: 100 }, (_, i) => ({ channel: `c${i}`, message: { text: 'x'.repeat(180) } }))
const body = Buffer.from(JSON.stringify({ messages }))

/** One batch: when it was first sent, and when it was confirmed, by `performance.now()`. */
export interface Batch {
  readonly startMs: number
  readonly confirmedMs: number | undefined
}

export class Publishers {
  /** The number of attempts by their status, which is 0 if there was no response. */
  readonly statuses = new Map<number, number>()
  /** When an attempt has last failed, by `performance.now()`. */
  lastFailureMs = 0
  readonly #agent: Agent
  readonly #headers: object
  readonly #batches: Promise<Batch>[] = []
  #sent = 0

  constructor(
    private readonly urls: readonly string[],
    token?: string,
  ) {
    const options = { keepAlive: true, maxFreeSockets: 10_000, rejectUnauthorized: false }
    this.#agent = urls[0]?.startsWith('https') ? new TlsAgent(options) : new Agent(options)
    this.#headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
  }

  countConfirmed(): number {
    return this.statuses.get(200) ?? 0
  }

  /** Keeps many requests in flight, and returns how many were confirmed in a second. */
  async measureCapacity(seconds: number): Promise<number> {
    const endMs = performance.now() + seconds * 1000
    let confirmed = 0
    const publish = async (): Promise<void> => {
      while (performance.now() < endMs) if ((await this.#attempt()) === 200 && performance.now() < endMs) confirmed++
    }
    await Promise.all(Array.from({ length: 64 }, publish))
    return confirmed / seconds
  }

  /**
   * Starts `multiple` batches for each that the saturated `reference` gets confirmed meanwhile, whatever becomes of the
   * earlier ones. Returns the reference's capacity.
   */
  async offer(multiple: number, reference: Publishers, seconds: number, attempts: number): Promise<number> {
    const first = reference.countConfirmed()
    let started = 0
    const timer = setInterval(() => {
      for (; started < multiple * (reference.countConfirmed() - first); started++)
        this.#batches.push(this.publish(attempts))
    }, 2)
    return await reference.measureCapacity(seconds).finally(() => clearInterval(timer))
  }

  /** Resolves with all batches that were offered since the last call. */
  finish(): Promise<readonly Batch[]> {
    return Promise.all(this.#batches.splice(0))
  }

  close(): void {
    this.#agent.destroy()
  }

  /** Sends one batch, and gives up after this many attempts. */
  async publish(attempts: number): Promise<Batch> {
    const startMs = performance.now()
    for (let attempt = 0; attempt < attempts; attempt++) {
      if (attempt > 0) await sleep(random.between(0, 250 * 2 ** attempt))
      if ((await this.#attempt()) === 200) return { startMs, confirmedMs: performance.now() }
    }
    return { startMs, confirmedMs: undefined }
  }

  async #attempt(): Promise<number> {
    const url = `${this.urls[this.#sent++ % this.urls.length]}/main/bus/publish`
    const status = await new Promise<number>((resolve) => {
      const options = { method: 'POST', agent: this.#agent, headers: { ...this.#headers } }
      const sent = request(url, options, (response) =>
        response.resume().on('end', () => resolve(response.statusCode ?? 0)),
      )
      const timer = setTimeout(() => sent.destroy(), attemptTimeoutMs)
      const closed = (): void => {
        clearTimeout(timer)
        resolve(0)
      }
      sent.on('error', closed).on('close', closed).end(body)
    })
    this.statuses.set(status, (this.statuses.get(status) ?? 0) + 1)
    if (status !== 200) this.lastFailureMs = performance.now()
    return status
  }
}
