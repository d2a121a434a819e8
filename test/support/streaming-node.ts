import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Status } from '../../src/core/status.js'
import type { NodeRuntime } from '../../src/node/node.js'
import { Authority } from './certificates.js'
import { EventReader, SocketReader } from './stream-clients.js'
import { TcpProxy } from './tcp-proxy.js'
import type { TestOptions } from './test-nodes.js'
import { startNode } from './test-nodes.js'

interface Teardown {
  teardown(end: () => Promise<void> | void): void
}

export const portOf = ({ url }: NodeRuntime): number => Number(new URL(url).port)

/** A real node on its own, and the streams that a test opens. All of it closes after the test. */
export class StreamingNode {
  private constructor(
    readonly t: Teardown,
    readonly node: NodeRuntime,
    readonly port = portOf(node),
  ) {}

  static async set(t: Teardown, options: TestOptions = {}): Promise<StreamingNode> {
    return new StreamingNode(t, await startNode(t, options))
  }

  /** The node speaks TLS, and a proxy lets plain clients reach it. */
  static async setTls(t: Teardown, options: TestOptions = {}): Promise<StreamingNode> {
    const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
    t.teardown(() => rmSync(folder, { recursive: true }))
    const { cert, key } = new Authority(folder, 'ca').issue('node')
    const node = await startNode(t, { ...options, tlsCert: cert, tlsKey: key })
    const proxy = await TcpProxy.open(t, true)
    proxy.lay(portOf(node))
    return new StreamingNode(t, node, proxy.port)
  }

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

  /** Publishes and returns the message's id. */
  async publish(channel: string, message: object | string): Promise<string> {
    const text = typeof message === 'string' ? message : JSON.stringify(message)
    const answer = await this.post('publish', `{"channel":${JSON.stringify(channel)},"message":${text}}`)
    const told = (await answer.json()) as { message_id: string }
    return told.message_id
  }

  post(action: string, body: string): Promise<Response> {
    const headers = { 'Content-Type': 'application/json' }
    return fetch(`${this.url}/main/bus/${action}`, { method: 'POST', headers, body })
  }

  /** One number of `/cluster`. Nodes with access control need the token of an admin. */
  async count(name: string, token = ''): Promise<number> {
    const headers = { Authorization: `Bearer ${token}` }
    const { counters, gauges } = (await (await fetch(`${this.url}/cluster`, { headers })).json()) as Status
    return counters[name] ?? gauges[name] ?? Number.NaN
  }
}
