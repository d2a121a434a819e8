// Reads the memory of a node process through its inspector, so the node needs no code for that.
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { WebSocket } from 'ws'
import { host } from './free-port.js'
import type { TestProcess } from './node-processes.js'
import { fromRoot } from './paths.js'
import type { Teardown } from './test-nodes.js'

export interface Memory {
  readonly heapUsed: number
  /** Bytes in buffers, outside the heap. */
  readonly external: number
  readonly rss: number
}

interface Reply {
  readonly id: number
  readonly result: { readonly result?: { readonly value?: string } }
}

/** The part of `NODE_OPTIONS` that a node needs for `Inspector.attach`. */
export const inspectOption = `--inspect=${host}:0`

export class Inspector {
  readonly #socket: WebSocket
  #count = 0

  private constructor(socket: WebSocket) {
    this.#socket = socket
  }

  /** The connection closes when the test ends. */
  static async attach(t: Teardown, node: TestProcess): Promise<Inspector> {
    const [url] = await node.cli.shows(/ws:\/\/\S+(?=\s)/, 'stderr')
    const socket = new WebSocket(url).on('error', () => {})
    t.teardown(() => socket.terminate())
    await once(socket, 'open')
    return new Inspector(socket)
  }

  /**
   * Makes the node decode the source maps of the code that it has loaded. Node.js otherwise does that for the first
   * stack trace, and keeps about 9 MiB from then on, which looks like a leak if it happens between two readings.
   */
  async decodeSourceMaps(): Promise<void> {
    for (const name of readdirSync(fromRoot('dist/bin/parts'), { recursive: true, encoding: 'utf8' })) {
      const path = JSON.stringify(fromRoot('dist/bin/parts', name))
      const expression = `void process.getBuiltinModule('node:module').findSourceMap(${path})`
      await this.#call('Runtime.evaluate', { expression })
    }
  }

  /** The memory after a full garbage collection. */
  async memory(): Promise<Memory> {
    for (let i = 0; i < 3; i++) await this.#call('HeapProfiler.collectGarbage')
    const expression = 'JSON.stringify(process.memoryUsage())'
    const { result } = await this.#call('Runtime.evaluate', { expression })
    const { heapUsed, external, rss } = JSON.parse(result?.value ?? '{}')
    return { heapUsed, external, rss }
  }

  #call(method: string, params: object = {}): Promise<Reply['result']> {
    const id = ++this.#count
    return new Promise((resolve) => {
      const take = (data: object): void => {
        const reply: Reply = JSON.parse(String(data))
        if (reply.id !== id) return
        this.#socket.off('message', take)
        resolve(reply.result)
      }
      this.#socket.on('message', take)
      this.#socket.send(JSON.stringify({ id, method, params }))
    })
  }
}
