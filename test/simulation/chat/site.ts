// The application under test: two backend processes behind a load balancer, their database, and the nodes.

import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { Clock, type Process } from '../clock.js'
import { Assistant } from './assistant.js'
import { Checker } from './checker.js'
import { Database } from './database.js'
import { Nodes } from './nodes.js'

export type Subject = typeof import('./subject.js')

interface Server {
  readonly process: Process
  serve(url: string, init: RequestInit, respond: (response?: { status: number; text: string }) => void): void
}

export class Site {
  readonly clock = new Clock()
  readonly checker = new Checker(this.clock)
  readonly nodes: Nodes
  readonly database: Database
  readonly assistant: Assistant
  servers: readonly Server[] = []
  /** The share of HTTP responses that never reach their tab. */
  lossRate = 0
  /** Who is signed in. */
  user: string | undefined = 'ann'
  /** True if a channel is too short for a long response. */
  readonly mayEvictStart: boolean

  constructor(
    readonly subject: Subject,
    readonly prng: Prng,
  ) {
    this.mayEvictStart = prng.chance(0.2)
    const retentionCount = this.mayEvictStart ? 12 : 1000
    const { clock, checker } = this
    this.nodes = new Nodes(clock, prng.fork('nodes'), { retentionCount, channelRetention: ['response:ann:chat=1000'] })
    this.database = new Database(clock, prng.fork('database'), (...change) => checker.saved(...change))
    this.assistant = new Assistant(clock, prng.fork('assistant'), (toolCallId) => checker.refunded(toolCallId))
  }

  /** Sends a request of the calling process to one of the backends. */
  readonly fetch = (url: string, init: RequestInit): Promise<Response> => {
    const { clock, prng } = this
    const caller = clock.current
    const delayMs = (): number => (prng.chance(0.05) ? logUniform(prng, 300, 3000) : logUniform(prng, 5, 150))

    return new Promise((resolve, reject) => {
      init.signal?.addEventListener('abort', () => reject(init.signal?.reason))
      const respond = (response?: { status: number; text: string }): void => {
        clock.after(delayMs(), caller, () => {
          if (!response || prng.chance(this.lossRate)) return reject(new TypeError('Failed to fetch'))
          const { status, text } = response
          resolve(new Response(text || null, { status, headers: { 'content-type': 'application/json' } }))
        })
      }
      clock.after(delayMs(), clock.world, () => this.#chooseServer().serve(url, init, respond))
    })
  }

  /** The load balancer usually avoids a backend that is paused. */
  #chooseServer(): Server {
    const running = this.servers.filter(({ process }) => process.pausedUntilMs <= this.clock.ms)
    const avoidsPaused = running.length > 0 && this.prng.chance(0.9)
    return this.prng.pick(avoidsPaused ? running : this.servers)
  }
}
