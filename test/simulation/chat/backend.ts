// One process of the application's backend, with the chat route.
import type { UIMessage, UIMessageChunk } from 'ai'
import type { ChatRoute } from '../../../src/sdk/ai-sdk/index.js'
import { Process } from '../clock.js'
import type { TurnRecord } from './checker.js'
import { wordsIn } from './checker.js'
import type { Site } from './site.js'

/** The errors that the simulation causes. Any other error of the route or the model is a broken promise. */
const expectedErrors =
  /database error|has taken more than|no node is reachable|overloaded|An error occurred|No output generated|was cancelled/

/** A query also times out if its process is paused. */
const databaseErrors = /database error|has taken more than/

export class Backend {
  readonly process: Process
  readonly #route: ChatRoute
  /** Fail the requests that are in progress, if this process is killed. */
  readonly #connections = new Set<() => void>()
  #lastWaitUntil: Promise<void> | undefined
  #databaseErrors = 0

  constructor(
    private readonly site: Site,
    name: string,
  ) {
    const { database, nodes, subject } = site
    this.process = new Process(name)
    const waits = new WeakMap<Request, { ended: Promise<void> | undefined; turn?: string | undefined }>()

    this.#route = subject.createChatRoute<UIMessage, number>({
      bus: nodes.connect(this.process),
      user: () => site.user,
      browserTools: ['locate'],
      waitUntil: (ended) => {
        this.#lastWaitUntil = ended
      },
      load: ({ request }) => {
        if (!waits.has(request)) waits.set(request, { ended: this.#lastWaitUntil })
        return database.load()
      },
      save: ({ request, messages, version }) => {
        const wait = waits.get(request)
        if (wait) wait.turn ??= /"data":\{"id":"([^"]+)","status":"running"/.exec(JSON.stringify(messages.at(-1)))?.[1]
        return database.save(messages, version)
      },
      respond: ({ request, messages, signal }) => {
        const { ended, turn = '' } = waits.get(request) ?? {}
        return this.#respond(site.checker.turns.get(turn), ended, messages, signal)
      },
      onError: (error) => this.#noteError(error),
    })
  }

  #noteError(error: unknown): void {
    if (databaseErrors.test(String(error))) this.#databaseErrors++
    this.site.checker.expect(expectedErrors.test(String(error)), 'unexpected error', String(error))
  }

  async #respond(
    record: TurnRecord | undefined,
    ended: Promise<void> | undefined,
    messages: UIMessage[],
    signal: AbortSignal,
  ): Promise<ReadableStream<UIMessageChunk>> {
    const { assistant, checker, database } = this.site
    checker.expect(record, 'respond before the save', messages.at(-1))
    if (!record) return new ReadableStream()
    record.hasResponded = true
    checker.prompted(messages)
    const errorsBefore = this.#databaseErrors
    void ended?.then(() => checker.ended(record, database.messages, this.#databaseErrors > errorsBefore))

    const reader = (await assistant.respond(messages, signal, (error) => this.#noteError(error))).getReader()
    const pull = async (controller: ReadableStreamDefaultController<UIMessageChunk>): Promise<void> => {
      const { done, value } = await reader.read()
      if (done || signal.aborted) return controller.close()
      if (value.type === 'text-delta') record.words.push(...wordsIn(value.delta))
      if (value.type === 'finish')
        record.hasFinished = value.finishReason === 'stop' || value.finishReason === 'tool-calls'
      controller.enqueue(value)
    }
    return new ReadableStream({ pull }, { highWaterMark: 0 })
  }

  /** Serves a request. Calls `respond` with the status and the body, or with nothing if the connection breaks. */
  serve(url: string, init: RequestInit, respond: (response?: { status: number; text: string }) => void): void {
    const { clock } = this.site
    if (this.process.isKilled) {
      respond()
      return
    }
    const breakConnection = (): void => respond()
    this.#connections.add(breakConnection)

    const handle = async (): Promise<{ status: number; text: string }> => {
      const request = new Request(`http://app${url}`, { ...init, signal: null })
      const response = await this.#route[request.method as keyof ChatRoute](request)
      return { status: response.status, text: await response.text() }
    }
    clock.after(0, this.process, async () => {
      const response = await handle().catch((error) => {
        this.site.checker.expect(databaseErrors.test(String(error)), 'unexpected error', String(error))
        return { status: 500, text: '{}' }
      })
      this.#connections.delete(breakConnection)
      respond(response)
    })
  }

  kill(): void {
    this.process.isKilled = true
    for (const breakConnection of this.#connections) breakConnection()
  }
}
