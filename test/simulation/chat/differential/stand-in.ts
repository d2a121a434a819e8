// What the stand-ins for the providers' servers share: the script of a reply, and how it is streamed step by step.
import type { LanguageModel, streamText, Tool } from 'ai'

/** One piece of a model's reply. `search` is a tool that the provider runs itself. */
export type Item =
  | { readonly type: 'reasoning' | 'text' | 'search'; readonly text: string }
  | { readonly type: 'call'; readonly name: string; readonly input: object }

export interface Reply {
  readonly items: readonly Item[]
  /** True if the reply ends at the limit of tokens. */
  readonly isCut?: boolean
}

/** The JSON of a request. Each stand-in knows the shape of its own provider. */
// biome-ignore lint/suspicious/noExplicitAny: the stand-ins read foreign JSON, and a wrong guess fails the test
export type Json = any

/** The events of one reply. A test can intervene in the middle of each item. */
export interface Events {
  readonly opening: readonly object[]
  readonly items: readonly (readonly [firstHalf: readonly object[], secondHalf: readonly object[]])[]
  readonly closing: readonly object[]
  /** Is called if the reply has been sent in full. */
  readonly onComplete?: () => void
}

/** A provider's real package, and the behaviour of its server. */
export interface Provider {
  readonly model: LanguageModel
  readonly providerOptions: NonNullable<Parameters<typeof streamText>[0]['providerOptions']>
  readonly searchTool: Tool
  /** Returns why the real server is known to refuse this request, if it is. */
  findRefusal(body: Json): string | undefined
  render(reply: Reply, nextId: () => number, body: Json): Events
  /** The event that reports a failure within a reply. Without one, the connection breaks. */
  readonly errorEvent: object | undefined
}

export type CreateProvider = (fetch: typeof globalThis.fetch) => Provider

export const halve = (text: string): [string, string] => [text.slice(0, text.length / 2), text.slice(text.length / 2)]

/** The size of every model's context. */
export const maxRequestCharacters = 150_000

/** Waits at a step of a conversation. Resolves with true if the step must fail. */
export type Step = (signal: AbortSignal | null | undefined) => Promise<boolean>

export class StandIn {
  readonly provider: Provider
  /** The bodies of all requests. */
  readonly requests: Json[] = []
  readonly refusals: string[] = []
  #ids = 0

  constructor(
    createProvider: CreateProvider,
    private readonly nextReply: () => Reply,
    private readonly step: Step,
  ) {
    this.provider = createProvider((_url, init) => this.#serve(String(init?.body), init?.signal))
  }

  async #serve(text: string, signal: AbortSignal | null | undefined): Promise<Response> {
    signal?.throwIfAborted()
    const body = JSON.parse(text)
    this.requests.push(body)
    const refusal = text.length > maxRequestCharacters ? 'the prompt is too long' : this.provider.findRefusal(body)
    if (refusal !== undefined) {
      this.refusals.push(refusal)
      return createError(400, refusal)
    }

    const reply = this.nextReply()
    if (await this.step(signal)) return createError(503, 'the model is overloaded')
    const events = this.#play(
      this.provider.render(reply, () => ++this.#ids, body),
      signal,
    )
    const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
      const { done, value } = await events.next()
      if (done) controller.close()
      else
        controller.enqueue(Buffer.from(value.map((event) => `data: ${JSON.stringify(event)}\n\n`).join('') || ':\n\n'))
    }
    return new Response(new ReadableStream({ pull }), { headers: { 'content-type': 'text/event-stream' } })
  }

  async *#play(events: Events, signal: AbortSignal | null | undefined): AsyncGenerator<readonly object[]> {
    const { errorEvent } = this.provider
    const { opening, items, closing, onComplete } = events
    yield opening
    for (const [firstHalf, secondHalf] of items) {
      yield firstHalf
      if (await this.step(signal)) {
        if (!errorEvent) throw new Error('the connection has broken')
        return yield [errorEvent]
      }
      yield secondHalf
    }
    onComplete?.()
    yield closing
  }
}

const createError = (status: number, message: string): Response =>
  Response.json({ type: 'error', error: { type: 'error', code: status, status: 'ERROR', message } }, { status })
