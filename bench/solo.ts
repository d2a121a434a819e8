import { Engine } from '../src/core/engine.js'
import type { MessageBody, NewMessage } from '../src/core/log/record.js'
import { MeshLog } from '../src/core/mesh/mesh-log.js'
import { type CoreOptions, coreDefaults } from '../src/core/options.js'
import type { From, Now, Poll, Subscriber } from '../src/core/protocol.js'
import { payload } from './part.js'

const wallMs = Date.UTC(2026, 0, 1)
/** Publishes per millisecond. */
const perMs = 16

const bytes = Buffer.from(payload(200))

/** Returns a new message of 200 bytes, as if it came from a socket. */
export const content = (): MessageBody => ({ head: '', tail: bytes.toString('latin1') })

/** One engine without sockets. Its clock advances with its inputs. */
export class Solo {
  readonly engine: Engine
  #ms = 1000
  #steps = 0

  constructor(options: Partial<CoreOptions> = {}) {
    this.engine = new Engine({
      options: { ...coreDefaults, ...options },
      random: () => 0.5,
      now: this.#now,
      Log: MeshLog,
    })
  }

  get #now(): Now {
    return { ms: this.#ms, wall: wallMs + this.#ms }
  }

  publish(channel: string, more: Partial<NewMessage> = {}): unknown {
    if (++this.#steps % perMs === 0) this.#pass()
    const messages = [{ database: 'main', channel, ...content(), ...more }]
    return this.engine.step({ type: 'publish', publisher: {}, messages, ack: 'all', minCopies: 1 }, this.#now)
  }

  poll(channels: readonly string[], from: From = 'now', more: Partial<Poll> = {}): Subscriber {
    const subscriber: Subscriber = {}
    const asked = { subscriber, database: 'main', channels, from, limit: 1000, waitMs: 300_000, ...more }
    this.engine.step({ type: 'poll', ...asked }, this.#now)
    return subscriber
  }

  cancel(subscriber: Subscriber): void {
    this.engine.step({ type: 'cancel', subscriber }, this.#now)
  }

  #pass(): void {
    this.#ms++
    if (this.engine.wakeAt <= this.#ms) this.engine.step({ type: 'tick' }, this.#now)
  }
}
