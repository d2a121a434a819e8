// Requests and push connections to one node, without the client library.

import type { CounterName, GaugeName } from '../../src/core/metric-names.js'
import type { Status } from '../../src/core/status.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { EventReader, SocketReader } from './push-clients.js'
import { expectStatus } from './request.js'
import type { Teardown } from './test-nodes.js'

export const portOf = ({ url }: NodeRuntime): number => Number(new URL(url).port)

/** Its push connections close when the test ends. `port` may be that of a proxy. */
export class NodeClient {
  constructor(
    readonly t: Teardown,
    readonly node: NodeRuntime,
    readonly port = portOf(node),
  ) {}

  get url(): string {
    return `http://127.0.0.1:${this.port}`
  }

  events(query: string, headers: readonly string[] = [], version = '1.1', isOpen = false): EventReader {
    const reader = new EventReader(this.port, `/main/bus/events?${query}`, headers, version, isOpen)
    this.t.teardown(() => reader.close())
    return reader
  }

  socket(query = '', options: ConstructorParameters<typeof SocketReader>[2] = {}): SocketReader {
    const reader = new SocketReader(this.port, `/main/bus/socket${query}`, options)
    this.t.teardown(() => reader.close())
    return reader
  }

  /** Publishes and returns the message's id. Throws if the node refuses it. */
  async publish(channel: string, message: object | string): Promise<string> {
    const text = typeof message === 'string' ? message : JSON.stringify(message)
    const answer = await expectStatus(this.post('publish', `{"channel":${JSON.stringify(channel)},"message":${text}}`))
    const told = (await answer.json()) as { message_id: string }
    return told.message_id
  }

  post(action: string, body: string): Promise<Response> {
    const headers = { 'Content-Type': 'application/json' }
    return fetch(`${this.url}/main/bus/${action}`, { method: 'POST', headers, body })
  }

  /** One number of `/cluster`. Nodes with access control need the token of an admin. */
  async count(name: CounterName | GaugeName, token = ''): Promise<number> {
    const headers = { Authorization: `Bearer ${token}` }
    const { counters, gauges } = (await (
      await expectStatus(fetch(`${this.url}/cluster`, { headers }))
    ).json()) as Status
    return { ...gauges, ...counters }[name] ?? Number.NaN
  }
}
