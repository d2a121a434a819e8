// The two applications that are compared. They share their `respond` and their page. One has the SDK's default
// transport, with a route that saves each answer as the SDK's guide to persistence does. The other has our route.
import {
  type AbstractChat,
  type ChatInit,
  createUIMessageStreamResponse,
  DefaultChatTransport,
  readUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
} from 'ai'
import { CarillonChatTransport, type ChatRoute, createChatRoute } from '../../../../src/sdk/ai-sdk/index.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import type { Clock } from '../../clock.js'
import { Nodes } from '../nodes.js'
import { browserTools } from './conversations.js'
import type { Differences } from './differences.js'

export type Chat = AbstractChat<UIMessage>

export interface Application {
  readonly clock: Clock
  readonly history: readonly UIMessage[]
  respond(
    messages: UIMessage[],
    body: Readonly<Record<string, unknown>>,
    signal: AbortSignal,
  ): Promise<ReadableStream<UIMessageChunk>>
  createChat(init: ChatInit<UIMessage>): Chat
}

export interface Side {
  readonly chat: Chat
  /** True while the server works on a response. */
  readonly isResponding: boolean
  stop(): void
  reload(): void
  /** Is called when an action of the user is over. Gets the messages from before that action. */
  onSettled(before: UIMessage[]): void
}

const copy = <Value>(value: Value): Value => JSON.parse(JSON.stringify(value))

export class SdkSide implements Side {
  chat: Chat
  #responses = 0
  #saved: UIMessage[]
  #hasReloaded = false

  /** Without `differences`, this is the SDK as it is. */
  constructor(
    private readonly app: Application,
    private readonly differences: Differences | undefined,
  ) {
    this.#saved = copy([...app.history])
    this.chat = this.#open()
  }

  get isResponding(): boolean {
    return this.#responses > 0
  }

  #open(): Chat {
    const chat = this.app.createChat({
      messages: copy(this.#saved),
      transport: new DefaultChatTransport({ fetch: (_url, init) => this.#post(init ?? {}) }),
      onFinish: ({ message, isAbort, isError }) => {
        if (this.#hasReloaded || (!isAbort && !isError)) return
        this.differences?.interrupted.set(message.id, isAbort ? 'stopped' : 'failed')
        // The route saves an answer also if nothing of it has arrived.
        if (chat.lastMessage?.id !== message.id) chat.messages = [...chat.messages, message]
      },
    })
    return chat
  }

  async #post({ body, signal }: RequestInit): Promise<Response> {
    const { messages, ...fields } = JSON.parse(String(body))
    const stopped = new AbortController()
    signal?.addEventListener('abort', () => this.#hasReloaded || stopped.abort())
    const stream = await this.app.respond(this.differences?.adjustPrompt(messages) ?? messages, fields, stopped.signal)
    const [forPage, forDatabase] = (this.differences?.adjustResponse(stream, stopped) ?? stream).tee()
    this.#responses++
    void this.#save(messages, forDatabase).finally(() => this.#responses--)
    return createUIMessageStreamResponse({ stream: forPage })
  }

  async #save(messages: UIMessage[], chunks: ReadableStream<UIMessageChunk>): Promise<void> {
    const continues = messages.at(-1)?.role === 'assistant'
    const earlier = continues ? messages.slice(0, -1) : messages
    let message: UIMessage = continues
      ? copy(messages.at(-1) as UIMessage)
      : { id: `saved${messages.length}`, role: 'assistant', parts: [] }
    let hasFailed = false
    const onError = (): void => {
      hasFailed = true
    }
    // The SDK changes data chunks in place, and the page's branch of the stream has the same objects.
    const stream = chunks.pipeThrough(
      new TransformStream({ transform: (chunk, output) => output.enqueue(copy(chunk)) }),
    )
    for await (const snapshot of readUIMessageStream({ message, stream, onError })) message = snapshot
    if (hasFailed && this.#hasReloaded) this.differences?.interrupted.set(message.id, 'failed')
    this.#saved = copy([...earlier, message])
  }

  stop(): void {
    void this.chat.stop()
  }

  /** The server finishes its response, and the new page shows it once it is saved. */
  reload(): void {
    this.#hasReloaded = true
    void this.chat.stop()
  }

  onSettled(before: UIMessage[]): void {
    if (this.#hasReloaded) this.chat = this.#open()
    this.#hasReloaded = false
    if (this.differences) this.chat.messages = this.differences.adjustPage(before, copy(this.chat.messages))
  }
}

export class RouteSide implements Side {
  chat: Chat
  readonly #nodes: Nodes
  readonly #route: ChatRoute
  #transport: CarillonChatTransport
  #unfollow: () => void
  #turns = 0

  constructor(private readonly app: Application) {
    let row = { json: JSON.stringify(app.history), version: 1 }
    this.#nodes = new Nodes(app.clock, new Prng('differential'), { retentionCount: 1000 })
    this.#route = createChatRoute({
      bus: this.#nodes.connect(app.clock.world),
      user: () => 'ann',
      load: () => ({ messages: JSON.parse(row.json), version: row.version }),
      save({ messages, version }) {
        if (version !== row.version) return false
        row = { json: JSON.stringify(messages), version: version + 1 }
        return true
      },
      respond: ({ messages, body, signal }) => app.respond(messages, body, signal),
      browserTools,
      fileSchemes: ['gs'],
      waitUntil: (saved) => {
        this.#turns++
        void saved.then(() => this.#turns--)
      },
      onError: () => {},
    })
    this.#transport = this.#createTransport()
    this.chat = app.createChat({ transport: this.#transport })
    this.#unfollow = this.#transport.follow(this.chat)
  }

  get isResponding(): boolean {
    return this.#turns > 0
  }

  #createTransport(): CarillonChatTransport {
    return new CarillonChatTransport({
      bus: this.#nodes.connect(this.app.clock.world),
      fetch: (url, init) => this.#route[init.method as keyof ChatRoute](new Request(`http://app${url}`, init)),
    })
  }

  stop(): void {
    void this.#transport.stop()
  }

  reload(): void {
    void this.chat.stop()
    this.#unfollow()
    this.#transport = this.#createTransport()
    this.chat = this.app.createChat({ transport: this.#transport })
    this.#unfollow = this.#transport.follow(this.chat)
  }

  onSettled(): void {}
}
