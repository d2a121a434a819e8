import { EventEmitter, once } from 'node:events'
import type { Test } from 'tap'
import { type Resolve, resolveHost } from '../../../../src/backend/mesh/dialer.js'
import { type PeerOptions, peerDefaults } from '../../../../src/backend/mesh/limits.js'
import { Links } from '../../../../src/backend/mesh/links.js'
import { type Protocols, protocols } from '../../../../src/backend/wire/versions.js'
import { makeNodeId, type NodeId } from '../../../../src/core/log/node-id.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import type { DialRefusal } from '../../../../src/core/step.js'
import type { Report } from '../../../../src/shared/report.js'

export const secret = Buffer.from('a secret of the tests')

/** Ids that sort like their numbers. */
export const idOf = (number: number): NodeId => makeNodeId(1_700_000_000_000 + number, () => 0.5)

interface Happened {
  readonly event: string
  readonly peer?: NodeId
  readonly message?: PeerMessage
  readonly report?: Report
  readonly refusals?: readonly DialRefusal[]
}

export interface Given {
  readonly id?: NodeId
  readonly cluster?: string
  readonly secrets?: readonly Uint8Array[]
  readonly options?: Partial<PeerOptions>
  readonly port?: number
  readonly host?: string
  readonly protocols?: Protocols
  readonly resolve?: Resolve
}

/** A listening `Links` that records all events, so a test can ask for them late. */
export class Side {
  readonly links: Links
  readonly self: { id: NodeId; name: string; address: string }
  readonly happened: Happened[] = []
  readonly #emitter = new EventEmitter()

  constructor(given: Given) {
    const id = given.id ?? idOf(1)
    this.self = { id, name: `node ${id}`, address: '' }
    this.links = new Links({
      self: this.self,
      cluster: given.cluster ?? 'test',
      secrets: given.secrets ?? [secret],
      options: { ...peerDefaults, ...given.options },
      protocols: given.protocols ?? protocols,
      random: () => 0.5,
      resolve: given.resolve ?? resolveHost,
      tls: undefined,
      step: (input) => {
        if (input.type === 'received') this.#note({ event: 'message', peer: input.from, message: input.message })
        else this.#note({ ...input, event: input.type })
        if (input.type === 'dialled' && input.refusals.length > 0)
          this.#note({ event: 'refusal', refusals: input.refusals })
      },
      report: (report) => this.#note({ event: 'report', report }),
    })
  }

  get id(): NodeId {
    return this.self.id
  }

  get address(): string {
    return this.self.address
  }

  get port(): number {
    return Number(this.address.split(':')[1])
  }

  async listen(port = 0, host = '127.0.0.1', ...others: readonly string[]): Promise<this> {
    const bound = await this.links.listen([host, ...others], port)
    this.self.address = `${host}:${bound.port}`
    return this
  }

  #note(happened: Happened): void {
    this.happened.push(happened)
    this.#emitter.emit('happened')
  }

  all(event: string, peer?: NodeId): readonly Happened[] {
    return this.happened.filter((each) => each.event === event && (peer === undefined || each.peer === peer))
  }

  reports(event: string): readonly Report[] {
    return this.happened.flatMap(({ report }) => (report?.event === event ? report : []))
  }

  /** Waits until the condition holds, and checks it after each event. */
  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await this.next()
  }

  async next(): Promise<void> {
    await once(this.#emitter, 'happened')
  }

  async had(event: string, peer?: NodeId, times = 1): Promise<void> {
    await this.until(() => this.all(event, peer).length >= times)
  }

  async linkedTo(other: Side): Promise<void> {
    await this.until(() => this.links.status().links.some(({ id }) => id === other.id))
  }
}

export const open = async (t: Test, given: Given = {}): Promise<Side> => {
  const side = await new Side(given).listen(given.port, given.host)
  t.teardown(() => side.links.close())
  return side
}

export const heartbeat: PeerMessage = { type: 'heartbeat', states: [] }
