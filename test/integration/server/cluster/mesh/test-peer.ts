// The links of one node, without its core, on a real port.
import { EventEmitter, once } from 'node:events'
import type { Test } from 'tap'
import type { NodeId } from '../../../../../src/core/log/node-id.js'
import type { PeerMessage } from '../../../../../src/core/peer-messages.js'
import type { DialRefusal } from '../../../../../src/core/step.js'
import { type Resolve, resolveHost } from '../../../../../src/server/cluster/mesh/dialer.js'
import { type PeerOptions, peerDefaults } from '../../../../../src/server/cluster/mesh/limits.js'
import { Links } from '../../../../../src/server/cluster/mesh/links.js'
import { type Protocols, protocols } from '../../../../../src/server/cluster/wire/versions.js'
import type { Report } from '../../../../../src/shared/report.js'
import { waitLimitMs } from '../../../../support/until.js'
import { idOf, secret } from '../../../../unit/server/cluster/mesh/support.js'

interface PeerEvent {
  readonly event: string
  readonly peer?: NodeId
  readonly message?: PeerMessage
  readonly report?: Report
  readonly refusals?: readonly DialRefusal[]
}

export interface TestPeerOptions {
  readonly id?: NodeId
  readonly cluster?: string
  readonly secrets?: readonly Uint8Array[]
  readonly options?: Partial<PeerOptions>
  readonly port?: number
  readonly host?: string
  readonly protocols?: Protocols
  readonly resolve?: Resolve
}

/** Copies the payloads of a batch, as the core does. They lie in a buffer that is about to be reused. */
const detach = (message: PeerMessage): PeerMessage =>
  message.type === 'batch'
    ? { ...message, records: message.records.map((each) => ({ ...each, tail: `${each.tail}` })) }
    : message

/** A listening `Links` that records all events, so that a test can inspect them later. */
export class TestPeer {
  readonly links: Links
  /** A test may change a timeout here, which then applies to new connections. */
  readonly options: typeof peerDefaults
  readonly self: { id: NodeId; name: string; address: string }
  readonly events: PeerEvent[] = []
  readonly #emitter = new EventEmitter()

  constructor(given: TestPeerOptions) {
    const id = given.id ?? idOf(1)
    this.self = { id, name: `node ${id}`, address: '' }
    // A probe must not time out unless a test asks for that.
    this.options = { ...peerDefaults, probeMs: waitLimitMs, ...given.options }
    this.links = new Links({
      self: this.self,
      cluster: given.cluster ?? 'test',
      secrets: given.secrets ?? [secret],
      options: this.options,
      protocols: given.protocols ?? protocols,
      random: () => 0.5,
      resolve: given.resolve ?? resolveHost,
      isClusterOfOne: () => false,
      onOwnAddress: () => {},
      tls: undefined,
      step: (input) => {
        if (input.type === 'received')
          this.#record({ event: 'message', peer: input.from, message: detach(input.message) })
        else this.#record({ ...input, event: input.type })
        if (input.type === 'dialled' && input.refusals.length > 0)
          this.#record({ event: 'refusal', refusals: input.refusals })
      },
      report: (report) => this.#record({ event: 'report', report }),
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

  #record(event: PeerEvent): void {
    this.events.push(event)
    this.#emitter.emit('event')
  }

  eventsOf(event: string, peer?: NodeId): readonly PeerEvent[] {
    return this.events.filter((each) => each.event === event && (peer === undefined || each.peer === peer))
  }

  reports(event: string): readonly Report[] {
    return this.events.flatMap(({ report }) => (report?.event === event ? report : []))
  }

  /** Waits until the condition holds, and checks it after each event. */
  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await this.next()
  }

  async next(): Promise<void> {
    await once(this.#emitter, 'event')
  }

  async waitFor(event: string, peer?: NodeId, times = 1): Promise<void> {
    await this.until(() => this.eventsOf(event, peer).length >= times)
  }

  async linkedTo(other: TestPeer): Promise<void> {
    await this.until(() => this.links.status().links.some(({ id }) => id === other.id))
  }
}

/** Starts a peer that closes when the test ends. */
export const startPeer = async (t: Test, given: TestPeerOptions = {}): Promise<TestPeer> => {
  const node = await new TestPeer(given).listen(given.port, given.host)
  t.teardown(() => node.links.close())
  return node
}
