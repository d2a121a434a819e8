// `DemoBackend`: what `carillon cluster` does for the example page. It stops nodes, and it stands in for an
// application's backend that streams the response of a language model.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Client } from '../../sdk/client/index.js'
import { writeStream } from '../../sdk/streams/index.js'
import type { TrialRequest } from '../../server/admin/routes.js'
import type { LocalCluster } from '../../server/node/local-cluster.js'
import { createClient } from './client.js'
import { printMessage } from './terminal.js'

export const demoLimits = {
  /** How long a stopped node stays down, so that the user can watch the other nodes continue. */
  stoppedMs: 8000,
  /** The time between two words. A response then lasts long enough for a reload and a failover. */
  wordMs: 130,
  /** The most responses that are written at once. A further one ends the oldest. */
  maxResponses: 10,
}

export const demoResponse = [
  'Nothing is lost. Try it now: reload the page while I am still writing.',
  'Your backend calls the model, and publishes each chunk of its response to a channel. Here, the process in your terminal plays that part. It does not know whether you are watching, so it keeps writing while the page is away. After a reload, the page reads the channel from its start, catches up, and follows the rest live. A second tab or a phone could do the same.',
  'Now stop the node that this page is reading from. Every node holds every chunk, so the page connects to another node, and resumes after the last chunk that it has received. The backend switches nodes too if it has to, and its retries create no duplicates.',
  'The chunks are numbered. If one were missing, you would see an error instead of a text with a hole in it. In your own application, all of this takes two functions: writeStream in the backend, and readStream in the browser.',
].join('\n\n')

export class DemoBackend {
  /** The controllers that end the running responses, oldest first. */
  readonly #responses = new Set<AbortController>()
  #bus: Client | undefined
  #isNodeDown = false

  constructor(private readonly nodes: Pick<LocalCluster, 'members' | 'urls'>) {}

  handle({ action, name }: TrialRequest): void {
    if (action === 'stop') void this.#stop(name)
    if (action === 'respond') void this.#respond(name)
  }

  async close(): Promise<void> {
    for (const response of this.#responses) response.abort()
    await this.#bus?.close()
  }

  /** Kills a node, and restarts it later. Only one node is down at a time, so that the cluster keeps its quorum. */
  async #stop(name: string): Promise<void> {
    const node = this.nodes.members.find((each) => each.name === name)
    if (!node || this.#isNodeDown) return
    this.#isNodeDown = true
    printMessage(`carillon: ${name} was stopped from the demo page; restarting it in ${demoLimits.stoppedMs / 1000} s`)
    await node.kill()
    await sleep(demoLimits.stoppedMs, undefined, { ref: false })
    await node.start()
    this.#isNodeDown = false
  }

  /** Writes the response word by word to `response:demo:ID`. */
  async #respond(id: string): Promise<void> {
    const [oldest] = this.#responses
    if (oldest && this.#responses.size >= demoLimits.maxResponses) {
      oldest.abort()
      this.#responses.delete(oldest)
    }
    const response = new AbortController()
    this.#responses.add(response)

    this.#bus ??= createClient({ servers: this.nodes.urls })
    const words = demoResponse.match(/\S+\s*/g) ?? []
    const model = new ReadableStream<string>({
      async pull(controller) {
        await sleep(demoLimits.wordMs)
        controller.enqueue(words.shift() ?? '')
        if (words.length === 0) controller.close()
      },
    })
    try {
      const stream = writeStream(this.#bus, `response:demo:${id}`, { cancellable: false })
      await model.pipeTo(stream, { signal: response.signal })
    } catch (error) {
      if (!response.signal.aborted)
        printMessage(`carillon: the demo's response has failed: ${(error as Error).message}`)
    }
    this.#responses.delete(response)
  }
}
