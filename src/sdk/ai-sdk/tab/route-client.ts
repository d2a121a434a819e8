// The HTTP requests of a tab to the chat route.
import type { ChatState, ChatUpdate, TurnRequest, TurnResponse } from '../protocol.js'
import { ChatError } from './errors.js'

export type Fetch = (url: string, init: RequestInit) => Promise<Response>

/**
 * How long a request may take. The route waits up to 30 s for the nodes, and must be able to say that they are down.
 */
export const requestTimeoutMs = 45_000

/** A load names the digests of this many last messages, and of earlier ones at distances that double. */
const recentDigests = 8

const selectDigests = (digests: readonly string[]): string[] => {
  const selected: string[] = []
  for (let distance = 1; distance <= digests.length; distance += distance < recentDigests ? 1 : distance)
    selected.push(digests.at(-distance) as string)
  return selected
}

/** Every method rejects with `ChatError`. */
export class RouteClient {
  constructor(
    private readonly api: string,
    private readonly fetch: Fetch,
    private readonly chatId: string,
  ) {}

  /** Returns the saved chat. Downloads only what `known` lacks, and returns `known` itself if it is still current. */
  load(known: ChatState | undefined): Promise<ChatState> {
    // A new chat has the version null for every user. Status 204 would hide that the route now serves another user.
    const isSaved = known !== undefined && known.version !== null
    const query = isSaved
      ? { version: JSON.stringify(known.version), digests: selectDigests(known.digests).join('.') }
      : {}
    return this.#request(query, { method: 'GET' }, async (response) => {
      if (response.status === 204 && known) return known
      const { channel, version, kept, messages, digests } = (await response.json()) as ChatUpdate
      const isUpdate = Array.isArray(messages) && Array.isArray(digests) && kept <= (known?.messages.length ?? 0)
      if (!isUpdate) throw new TypeError(`${this.api} is not a route of createChatRoute`)
      return {
        channel,
        version,
        messages: [...(known?.messages.slice(0, kept) ?? []), ...messages],
        digests: [...(known?.digests.slice(0, kept) ?? []), ...digests],
      }
    })
  }

  begin(request: TurnRequest, extraHeaders: Record<string, string> | Headers | undefined): Promise<TurnResponse> {
    const headers = new Headers(extraHeaders)
    headers.set('content-type', 'application/json')
    const init = { method: 'POST', headers, body: JSON.stringify(request) }
    return this.#request({}, init, async (response) => JSON.parse(await readFirstLine(response)))
  }

  async stop(turn: string): Promise<void> {
    await this.#request({ turn }, { method: 'DELETE', keepalive: true }, () => Promise.resolve())
  }

  async #request<Result>(
    query: Record<string, string>,
    init: RequestInit,
    read: (response: Response) => Promise<Result>,
  ): Promise<Result> {
    const { api, fetch, chatId } = this
    const separator = api.includes('?') ? '&' : '?'
    const url = `${api}${separator}${new URLSearchParams({ id: chatId, ...query })}`
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(), requestTimeoutMs)

    try {
      const response = await fetch(url, { ...init, signal: timeout.signal })
      if (!response.ok) throw await toChatError(response)
      return await read(response)
    } catch (cause) {
      if (cause instanceof ChatError) throw cause
      throw new ChatError('unreachable', 'The server cannot be reached. Try again.', { cause })
    } finally {
      clearTimeout(timer)
    }
  }
}

/** Reads a refusal of the route, which is JSON, or one of the application or of a proxy, which may be anything. */
const toChatError = async (response: Response): Promise<ChatError> => {
  const { status, headers } = response
  const type = headers.get('content-type') ?? ''
  let fields: { code?: unknown; message?: unknown } | null = null
  if (type.startsWith('application/json')) fields = (await response.json().catch(() => null)) as typeof fields
  if (type.startsWith('text/plain')) fields = { message: await response.text() }

  const hasMessage = typeof fields?.message === 'string' && fields.message !== ''
  const message = hasMessage ? String(fields?.message) : `The server has responded with status ${status}.`
  return new ChatError(fields?.code === 'stale' ? 'stale' : 'refused', message, { status })
}

/** Returns the first line of a response. The rest is read in the background, because it may keep the producer alive. */
const readFirstLine = async ({ body }: Response): Promise<string> => {
  if (!body) return ''
  const reader = body.getReader()
  const decoder = new TextDecoder()
  let text = ''
  while (!text.includes('\n')) {
    const { done, value } = await reader.read()
    if (done) return text
    text += decoder.decode(value, { stream: true })
  }

  const drain = async (): Promise<void> => {
    let next = await reader.read()
    while (!next.done) next = await reader.read()
  }
  drain().catch(() => {})
  return text.slice(0, text.indexOf('\n'))
}
