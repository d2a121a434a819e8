// The route handlers behind `CarillonChatTransport`. They start, find and cancel responses, and tell the browser which
// channel to read. The text itself never passes through them.
//
// `response:USER:CHAT` lists the responses of a chat, and `response:USER:CHAT:ID` is the stream of one. The user always
// comes from the application, so whatever a request says, it reaches only that user's channels.
import type { Bus } from '../client/public.js'
import type { StreamMessage } from '../streams/format.js'
import { cancelStream, writeStream } from '../streams/write.js'
import { pack, type UiChunk } from './deltas.js'

// biome-ignore lint/suspicious/noExplicitAny: the application's `UIMessage`, unless it names the type
type AnyMessage = any

/** What `respond` gets. Everything but `user` and `signal` comes from the browser. */
export interface ChatContext<Message = AnyMessage> {
  readonly user: string
  readonly chatId: string
  readonly messages: Message[]
  /** The id of the assistant's message, unless the stream begins with a `start` chunk that names another one. */
  readonly messageId: string
  /** Aborts when the response is stopped or cannot be stored, but not when the browser disconnects. */
  readonly signal: AbortSignal
  /** The request's JSON, with the fields that `sendMessage` was given as `body`. */
  readonly body: { readonly [field: string]: unknown }
  readonly request: Request
}

type Awaitable<Value> = Value | PromiseLike<Value>

export interface ChatRouteOptions<Message = AnyMessage> {
  readonly bus: Bus
  /**
   * Returns the id of the signed-in user, which must not contain `:` or `*`. Without one, the request gets status 401.
   * The user's token needs the permission to subscribe to `response:<user>:*`.
   */
  readonly user: (request: Request) => Awaitable<string | number | null | undefined>
  /** Starts the model, and returns the result of `toUIMessageStream`. A `Response` refuses the request. */
  readonly respond: (context: ChatContext<Message>) => Awaitable<ReadableStream<{ type: string }> | Response>
  /** Keeps a serverless function running until the response is stored, as `after` of Next.js does. */
  readonly waitUntil?: ((stored: Promise<void>) => void) | undefined
  /** Receives the error that has ended a response early, unless it was stopped. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** Handlers for one URL: POST starts a response, GET finds the one to resume, and DELETE stops one. */
export type ChatRoute = Record<'GET' | 'POST' | 'DELETE', (request: Request) => Promise<Response>>

/** A message on a chat's channel, and the route's response to POST and GET. */
export interface ResponseEntry {
  readonly channel: string
  /** True if the response adds to an earlier message of the assistant, as after a tool ran in the browser. */
  readonly continues: boolean
  /**
   * The tool calls that the user has just approved or denied. The AI SDK streams only their results, so a reader that
   * resumes needs the calls too.
   */
  readonly calls: readonly UiChunk[]
}

/** The longest chat id, which leaves room for the rest of a channel's name. */
export const chatIdMax = 100
/**
 * The longest id of a message, as JSON. The id is stored in the response's stream, so a huge id would evict the
 * responses of other users.
 */
export const messageIdMax = 256
/** The maximum length of `ResponseEntry.calls` as JSON, for the same reason. A longer list is left out. */
export const callsMax = 16_384
/**
 * The most requests of one user that a route serves at a time. Each lookup takes one of the client's 1,000
 * subscriptions. If one user could take them all, the responses of all users would fail.
 */
export const requestsMax = 50

const noContent = (): Response => new Response(null, { status: 204 })
const refuse = (status: number, text: string): Response => new Response(text, { status })

/** Creates the handlers of a chat route. They take and return standard requests and responses. */
export const createChatRoute = <Message = AnyMessage>(options: ChatRouteOptions<Message>): ChatRoute => {
  const { bus, respond, waitUntil, onError = console.error } = options
  if (typeof options.user !== 'function') throw new TypeError('user must be a function that names the signed-in user')

  type Chat = Pick<ChatContext, 'request' | 'user' | 'chatId'> & { readonly list: string }
  const serving = new Set<Chat>()

  const handle = (serve: (chat: Chat) => Promise<Response>) => async (request: Request) => {
    const given = await options.user(request)
    const user = typeof given === 'number' ? `${given}` : given
    if (!user) return refuse(401, 'Sign in to use the chat.')
    // The permission of the user `ann` would cover the channels of a user `ann:b`.
    if (typeof user !== 'string' || /[:*]/.test(user))
      throw new TypeError('user must return a number, or a string without : and *: encode it')

    const chatId = new URL(request.url).searchParams.get('id') ?? ''
    const isValidChatId = /^[\w.-]+$/.test(chatId) && chatId.length <= chatIdMax
    if (!isValidChatId)
      return refuse(400, `The chat's id must have 1 to ${chatIdMax} letters, digits, dots, hyphens or underscores.`)
    const requestsOfUser = [...serving].filter((each) => each.user === user)
    if (requestsOfUser.length >= requestsMax) return refuse(429, 'Too many requests at a time. Try again.')

    const chat = { request, user, chatId, list: `response:${user}:${chatId}` }
    serving.add(chat)
    return serve(chat).finally(() => serving.delete(chat))
  }

  const start = async ({ list, ...chat }: Chat): Promise<Response> => {
    const body = (await chat.request.json().catch(() => undefined)) as ChatContext['body'] | undefined
    const messages: unknown = body?.messages
    if (!body || !Array.isArray(messages)) return refuse(400, 'The body must be JSON with a list of messages.')
    if (messages.some((message) => JSON.stringify(message?.id ?? '').length > messageIdMax))
      return refuse(400, `The id of a message must have at most ${messageIdMax} characters.`)

    // Find out whether the response continues an earlier message of the assistant.
    const id = crypto.randomUUID()
    const named = messages.findLast((message) => !body.messageId || message?.id === body.messageId)
    const continues = body.trigger === 'submit-message' && named?.role === 'assistant'
    const calls = [named?.parts].flat().filter((part) => part?.state === 'approval-responded')
    const entry = { channel: `${list}:${id}`, continues, calls: JSON.stringify(calls).length > callsMax ? [] : calls }
    const messageId = continues ? String(named.id) : id

    const aborter = new AbortController()
    const chunks = await respond({ ...chat, messages, messageId, body, signal: aborter.signal })
    if (chunks instanceof Response) return chunks

    // Pipe before opening the writer, because `pipeThrough` throws if `respond` has returned no stream. A writer that
    // was already open would then send heartbeats forever.
    const packed = (chunks as ReadableStream<UiChunk>).pipeThrough(pack(messageId))
    const writer = writeStream(bus, entry.channel)
    writer.signal.addEventListener('abort', () => aborter.abort(writer.signal.reason))
    const stored = packed.pipeTo(writer).catch((error) => {
      if (error?.code !== 'stream_cancelled') onError(error)
    })
    waitUntil?.(stored)

    // List the response on the chat's channel, so that GET and DELETE can find it.
    await bus.publish(list, entry).catch((error) => {
      writer.fail(error)
      throw error
    })
    return Response.json(entry)
  }

  const readLast = async <Body extends object>(channel: string): Promise<Body | undefined> => {
    const { messages } = await bus.history<Body>(channel, { from: 'last' })
    return messages.at(-1)?.message
  }

  const isOver = async ({ channel }: ResponseEntry): Promise<boolean> => {
    const last = await readLast<StreamMessage>(channel)
    return Boolean(last?.end ?? last?.cancel)
  }

  /**
   * Finds the chat's newest response. A finished response is returned too, because it may have finished after the page
   * loaded its messages. Its replay replaces the stored message that has the same id. A finished continuation is not
   * returned, because it holds only the end of a message, and so cannot replace that message.
   */
  const find = async ({ list }: Chat): Promise<Response> => {
    const entry = await readLast<ResponseEntry>(list)
    if (!entry) return noContent()
    if (entry.continues && (await isOver(entry))) return noContent()
    return Response.json(entry, { headers: { 'cache-control': 'no-store' } })
  }

  /** Only a listed response that is running is cancelled, so requests can neither create channels nor fill them. */
  const stop = async ({ request, list }: Chat): Promise<Response> => {
    const wanted = new URL(request.url).searchParams.get('channel')
    const { messages } = await bus.history<ResponseEntry>(list, { from: 'last:10' })
    const entry = messages.findLast(({ message }) => !wanted || message.channel === wanted)?.message
    if (entry && !(await isOver(entry))) await cancelStream(bus, entry.channel)
    return noContent()
  }

  return { GET: handle(find), POST: handle(start), DELETE: handle(stop) }
}
