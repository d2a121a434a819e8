import { clientFor } from '../src/cli/client.js'
import type { Client, Event, Subscription, TransportName } from '../src/client/index.js'
import { read } from './workload/message.js'
import { addFaults, type Faults, noFaults, SequenceCheck } from './workload/sequence-check.js'

/** Clients that connect at the same time. An overflowing backlog would delay each by a second. */
const openingMax = 200

interface CrowdPlan {
  readonly servers: readonly string[]
  readonly database: string
  readonly channel: string
  readonly count: number
  readonly transport: TransportName
}

/** A client of the library that checks the order of its messages. */
class Member {
  readonly client: Client
  readonly check = new SequenceCheck()
  readonly subscription: Subscription
  #isConnected = false

  constructor({ servers, database, transport, channel }: CrowdPlan, onConnect: () => void) {
    this.client = clientFor({ servers, database, transport })
    const onStatus = ({ type }: { readonly type: string }): void => {
      this.#isConnected = type === 'connected'
      if (this.#isConnected) onConnect()
    }
    const onEvent = (event: Event): void => {
      if (event.type === 'gap') this.check.faults.gaps++
      else this.check.take(read(event.message))
    }
    this.subscription = this.client.subscribe(channel, onEvent, { onStatus })
    this.subscription.done.catch(() => {
      this.check.faults.errors++
    })
  }

  /** The server that it reads from. Undefined while it reconnects. */
  get server(): string | undefined {
    return this.#isConnected ? this.subscription.server : undefined
  }
}

/** Many independent clients in one process. */
export class ClientCrowd {
  /** Number of connections so far. */
  connects = 0
  readonly #members: Member[] = []

  /** Resolves when all clients are connected. */
  static async connect(plan: CrowdPlan): Promise<ClientCrowd> {
    const crowd = new ClientCrowd()
    const onConnect = (): void => {
      crowd.connects++
    }
    for (let i = 0; i < plan.count; i += openingMax) {
      const some = Array.from({ length: Math.min(openingMax, plan.count - i) }, () => new Member(plan, onConnect))
      crowd.#members.push(...some)
      await Promise.all(some.map(({ subscription }) => subscription.ready))
    }
    return crowd
  }

  /** Returns the number of clients at each server, and of those without one. */
  at(servers: readonly string[]): { readonly counts: readonly number[]; readonly away: number } {
    const counts = servers.map((url) => this.#members.filter(({ server }) => server === url).length)
    return { counts, away: this.#members.length - counts.reduce((sum, each) => sum + each, 0) }
  }

  /** Returns the number of messages that are still to arrive, given the number of the last one. */
  missing(last: number, key: string): number {
    return this.#members.reduce((sum, { check }) => sum + check.missing(last, key), 0)
  }

  get faults(): Faults {
    const faults = noFaults()
    for (const { check } of this.#members) addFaults(faults, check.faults)
    return faults
  }

  async close(): Promise<void> {
    await Promise.all(this.#members.map(({ client }) => client.close()))
  }
}
