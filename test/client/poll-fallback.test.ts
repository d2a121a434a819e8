import { test } from 'tap'
import type { StreamRequest } from '../../src/client/transport.js'
import { orPoll } from '../../src/client/transport.js'

/** A proxy that may hold streams back or refuse everything. The clock moves by the time that each poll waits. */
class FilterProxy {
  holdsStreams = true
  refusesAll = false
  ms = 0
  attempts: string[] = []
  readonly #transport = orPoll(() => this.#stream())

  async *#stream(): AsyncGenerator<[], void, void> {
    this.attempts.push('stream')
    await Promise.resolve()
    if (this.holdsStreams || this.refusesAll) throw new Error('no answer')
    yield []
    throw new Error('the stream ended')
  }

  /** Connects once and reads until the transport returns or throws. */
  async connect(): Promise<void> {
    const send = (_server: string, _request: unknown, limitMs: number): Promise<{ text: string }> => {
      if (this.attempts.at(-1) !== 'poll') this.attempts.push('poll')
      if (this.refusesAll) return Promise.reject(new Error('no answer'))
      this.ms += limitMs
      return Promise.resolve({ text: '{"messages":[],"cursor":"c0"}' })
    }
    const request = {
      ports: { now: () => this.ms },
      http: { send },
      options: { waitMs: 25_000, attemptMs: 0 },
    } as unknown as StreamRequest
    try {
      for await (const _ of this.#transport(request));
    } catch {}
  }
}

test('polls where no stream opens, and tries a stream again later', async (t) => {
  const proxy = new FilterProxy()
  for (let i = 0; i < 6; i++) await proxy.connect()
  t.same(proxy.attempts, ['stream', 'stream', 'stream', 'poll', 'stream', 'poll'])
  t.equal(proxy.ms, 2 * 600_000, 'polls last for ten minutes')
  proxy.holdsStreams = false
  proxy.attempts = []
  for (let i = 0; i < 3; i++) await proxy.connect()
  t.same(proxy.attempts, ['stream', 'stream', 'stream'])
})

test('tries streams again when no node answered at all', async (t) => {
  const proxy = new FilterProxy()
  proxy.refusesAll = true
  for (let i = 0; i < 4; i++) await proxy.connect()
  t.same(proxy.attempts, ['stream', 'stream', 'stream', 'poll'])
  proxy.refusesAll = false
  proxy.holdsStreams = false
  await proxy.connect()
  t.equal(proxy.attempts.at(-1), 'stream')
})
