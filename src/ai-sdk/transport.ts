// The browser's side of a resumable chat: it asks the application's route for a response's channel, and reads that
// channel from Carillon.
import type { Bus } from '../client/public.js'
import { readStream } from '../streams/read.js'
import { createUnpacker, type UiChunk } from './deltas.js'
import type { ResponseEntry } from './route.js'

export interface ChatTransportOptions {
  /** A client whose token may subscribe to `response:<user>:*`. */
  readonly bus: Bus
  /** The URL of the handlers from `createChatRoute`. Default: `/api/chat`. */
  readonly api?: string | undefined
  /** Sends the requests to `api`. Wrap the global `fetch` to add headers or credentials. */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined
  /**
   * Whether `stop` of `useChat` cancels the response. `useChat` also calls `stop` when its component unmounts. To keep
   * a response running then, pass false, and call `cancel` from the stop button. Default: true.
   */
  readonly cancelOnStop?: boolean | undefined
}

interface ChatRequest {
  readonly chatId: string
  readonly abortSignal?: AbortSignal | undefined
  readonly headers?: Record<string, string> | Headers | undefined
  readonly body?: object | undefined
}

// biome-ignore lint/suspicious/noExplicitAny: stands for the SDK's `UIMessageChunk`
type Chunks = ReadableStream<any>

/** A `ChatTransport` for `useChat`, whose responses survive a reload, a second device and the loss of a node. */
export class CarillonChatTransport {
  /** Tells the SDK that a resumed stream rebuilds its message from the start. */
  resumeStreamIsReplay = true
  readonly #options: ChatTransportOptions
  /** The newest response of each chat. It is absent while the chat is being resumed. */
  readonly #newest = new Map<string, Promise<ResponseEntry>>()

  constructor(options: ChatTransportOptions) {
    this.#options = options
  }

  sendMessages(
    request: ChatRequest & { readonly messages: unknown; readonly trigger: string; readonly messageId?: unknown },
  ): Promise<Chunks> {
    const { chatId, body, messages, trigger, messageId } = request
    // `stop` does not abort this request, because only its response says what to cancel.
    const started = this.#ask('POST', request, { ...body, id: chatId, messages, trigger, messageId })
    return Promise.resolve(this.#read(request, started as Promise<ResponseEntry>, false))
  }

  /** Returns the chat's newest response from its start, or null if there is none. */
  async reconnectToStream(request: ChatRequest): Promise<Chunks | null> {
    this.#newest.delete(request.chatId)
    const entry = await this.#ask('GET', request)
    // React's strict mode stops the first attempt immediately, which must not cancel the response.
    if (!entry || request.abortSignal?.aborted) return null
    this.resumeStreamIsReplay = !entry.continues
    return this.#read(request, Promise.resolve(entry), entry.continues)
  }

  /** Cancels the newest response of a chat, for all of its readers. Rejects if the route refuses. */
  async cancel(chatId: string): Promise<void> {
    // The route cannot cancel a response that it is still starting.
    await this.#newest.get(chatId)?.catch(() => {})
    await this.#ask('DELETE', { chatId })
  }

  /** A resumed continuation is shown as a message of its own, because it would otherwise replace the earlier parts. */
  #read(request: ChatRequest, entry: Promise<ResponseEntry>, isSeparate: boolean): Chunks {
    const { chatId, abortSignal: signal } = request
    const { bus, cancelOnStop = true } = this.#options
    const unpack = createUnpacker()
    const opened = entry.then(({ channel }) => readStream<UiChunk | string>(bus, channel, { signal }).getReader())

    const stop = async (): Promise<void> => {
      // The SDK also aborts a resumed stream just before it resumes again, which must not cancel the response. So wait
      // for `reconnectToStream`, which removes the chat from `#newest`.
      await Promise.resolve()
      if (this.#newest.has(chatId)) await this.#ask('DELETE', request, undefined, (await entry).channel)
    }
    const onAbort = (): void => {
      stop().catch(console.error)
    }
    this.#newest.set(chatId, entry)
    if (cancelOnStop) {
      signal?.addEventListener('abort', onAbort)
      if (signal?.aborted) onAbort()
    }

    return new ReadableStream({
      async pull(controller) {
        const reader = await opened
        const { done, value } = await reader.read().catch(rethrowAsAbort)
        if (done) return controller.close()
        const chunk = unpack(value)
        // The SDK fails on the result of a tool call that it does not know, as after a reload. So repeat the call.
        const call = isSeparate && (await entry).calls.find(({ toolCallId }) => toolCallId === chunk['toolCallId'])
        if (call) controller.enqueue(toInputChunk(call))
        controller.enqueue(isSeparate && chunk.type === 'start' ? { ...chunk, messageId: undefined } : chunk)
      },
      cancel: () => {
        opened.then((reader) => reader.cancel()).catch(() => {})
      },
    })
  }

  async #ask(method: string, request: ChatRequest, body?: object, channel = ''): Promise<ResponseEntry | undefined> {
    const { api = '/api/chat', fetch = globalThis.fetch } = this.#options
    const query = new URLSearchParams({ id: request.chatId, ...(channel && { channel }) })
    const headers = new Headers(request.headers)
    if (body) headers.set('content-type', 'application/json')
    const content = body ? { body: JSON.stringify(body) } : { keepalive: true }
    const separator = api.includes('?') ? '&' : '?'
    const response = await fetch(`${api}${separator}${query}`, { method, headers, ...content })
    if (!response.ok) throw new Error((await response.text()) || `the chat route responded with ${response.status}`)
    return response.status === 204 ? undefined : ((await response.json()) as ResponseEntry)
  }
}

/** Converts a tool part, whose type is `tool-NAME` or `dynamic-tool`, to the chunk that creates it. */
const toInputChunk = ({ type, toolName = type.slice('tool-'.length), ...part }: UiChunk): UiChunk => {
  return { ...part, type: 'tool-input-available', toolName, dynamic: type === 'dynamic-tool' }
}

/** `useChat` shows a response that another device has stopped as stopped, and not as failed. */
const rethrowAsAbort = (error: { readonly code?: unknown }): never => {
  throw error?.code === 'stream_cancelled' ? new DOMException('the response was stopped', 'AbortError') : error
}
