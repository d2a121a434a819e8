// The route handlers behind `CarillonChatTransport`. They own a chat's history: a tab sends only what is new, and
// everything else comes from the application's database. The text of a running response bypasses them.
//
// Every channel name contains the user, which comes from the application. So whatever a request says, it reaches only
// that user's channels.
import type { UIMessage } from 'ai'
import type { Bus } from '../../client/public.js'
import { cancelStream } from '../../streams/write.js'
import { findRunningTurn } from '../messages.js'
import { type ChatState, chatChannel, claimLimits, type TurnResponse, turnChannel } from '../protocol.js'
import { checkChatSize } from './chat-size.js'
import { beginTurn, createStaleRefusal, markLost, toPrompt } from './history.js'
import { checkUser, isChatId, maxChatIdLength } from './names.js'
import { Notices } from './notices.js'
import type { ChatContext, ChatRouteOptions, TurnContext } from './options.js'
import { parseTurnRequest, requestLimits } from './parse-request.js'
import { Producer } from './producer.js'
import { createRefusal, Refusal } from './refusal.js'
import { ChatStore, type LoadedChat } from './store.js'

/** Handlers for one URL: GET returns a chat, POST starts a turn, and DELETE stops one. */
export type ChatRoute = Record<'GET' | 'POST' | 'DELETE', (request: Request) => Promise<Response>>

/** What one user may have in progress at one route. All users share the process, and the queues of its client. */
export const userLimits = { requests: 50, turns: 20 }

/** Everything that the route needs to serve one request. */
interface Chat {
  readonly context: ChatContext
  readonly bus: Bus
  readonly store: ChatStore
  readonly notices: Notices
}

/**
 * Creates the handlers of a chat route. They take and return standard requests and responses, and reject if one of the
 * application's functions throws before a turn is accepted. Throws TypeError if a required option is missing.
 * {@link ChatRouteOptions} says what each function must do.
 *
 * @example
 * ```ts
 * import { convertToModelMessages, streamText, toUIMessageStream } from 'ai'
 * import { createChatRoute } from 'carillon/ai-sdk'
 * import { loadChat, saveChat } from '@/db'
 * import { currentUser } from '@/session'
 *
 * export const { GET, POST, DELETE } = createChatRoute({
 *   bus,
 *   user: async () => (await currentUser())?.id,
 *   load: loadChat, // Must refuse a chat of another user.
 *   save: saveChat, // Must compare the version and save in one atomic step.
 *   async respond({ messages, signal }) {
 *     const prompt = await convertToModelMessages(messages)
 *     const { stream } = streamText({ model: 'openai/gpt-5', prompt, abortSignal: signal })
 *     return toUIMessageStream({ stream })
 *   },
 * })
 * ```
 */
export const createChatRoute = <
  Message extends UIMessage = UIMessage,
  Version extends string | number = string | number,
>(
  options: ChatRouteOptions<Message, Version>,
): ChatRoute => {
  for (const name of ['user', 'load', 'save', 'respond'] as const) {
    if (typeof options[name] !== 'function') throw new TypeError(`createChatRoute needs the function ${name}`)
  }
  if (!options.bus) throw new TypeError('createChatRoute needs a client as its option bus')

  // The route passes the application's messages and versions through, and relies only on what all of them share.
  const route = new Route(options as unknown as ChatRouteOptions)
  return {
    GET: (request) => route.serve(request, (chat) => route.get(chat)),
    POST: (request) => route.serve(request, (chat) => route.post(chat)),
    DELETE: (request) => route.serve(request, (chat) => route.stop(chat)),
  }
}

class Route {
  readonly #requests = new UserLimit(userLimits.requests, 'Too many requests at a time. Try again.')
  readonly #turns = new UserLimit(userLimits.turns, 'Too many responses are running. Wait for one, or stop it.')

  constructor(private readonly options: ChatRouteOptions) {}

  /** Finds the request's user and chat, and passes them to the handler of its method. */
  async serve(request: Request, handle: (chat: Chat) => Promise<Response>): Promise<Response> {
    try {
      const context = await this.#identify(request)
      const release = this.#requests.acquire(context.user)
      try {
        return await handle(await this.#open(context))
      } finally {
        release()
      }
    } catch (error) {
      if (error instanceof Refusal) return error.response
      throw error
    }
  }

  async #identify(request: Request): Promise<ChatContext> {
    const userId = await this.options.user(request)
    if (!userId && userId !== 0) throw createRefusal('unauthorized', 'Sign in to use the chat.')
    const user = checkUser(userId)

    const chatId = new URL(request.url).searchParams.get('id')
    if (isChatId(chatId)) return { user, chatId, request }
    const rule = `1 to ${maxChatIdLength} letters, digits, dots, hyphens or underscores`
    throw createRefusal('bad_request', `The id of a chat must have ${rule}.`)
  }

  async #open(context: ChatContext): Promise<Chat> {
    const { options } = this
    const bus = typeof options.bus === 'function' ? await options.bus(context) : options.bus
    const notices = new Notices(bus, chatChannel(context.user, context.chatId))
    return { context, bus, notices, store: new ChatStore(options, context) }
  }

  /** Responds with the saved chat, or with 204 if the tab already has its version. */
  async get(chat: Chat): Promise<Response> {
    const { version, messages } = await this.#loadWithoutDeadClaim(chat)
    const headers = { 'cache-control': 'no-store' }
    const known = new URL(chat.context.request.url).searchParams.get('version')
    if (known === JSON.stringify(version)) return new Response(null, { status: 204, headers })
    const state: ChatState = { channel: chat.notices.channel, version, messages }
    return Response.json(state, { headers })
  }

  /** Loads the chat. If the producer of its running turn has died, first saves that turn as lost. */
  async #loadWithoutDeadClaim({ store, notices }: Chat): Promise<LoadedChat> {
    const loaded = await store.load()
    const running = findRunningTurn(loaded.messages)
    if (!running) return loaded
    const isDead = await notices.isDead(running.turn)
    if (!isDead) return loaded

    const isSaved = await store.save(loaded, markLost(loaded.messages, running))
    if (isSaved) notices.publish({ type: 'changed' }).catch(() => {})
    return await store.load()
  }

  /** Starts a turn, and responds as soon as it is saved. The turn goes on in the background. */
  async post(chat: Chat): Promise<Response> {
    const release = this.#turns.acquire(chat.context.user)
    let end = (): void => {}
    const ended = new Promise<void>((resolve) => {
      end = resolve
    }).then(release)

    try {
      // If `waitUntil` throws, that happens before anything is saved, and before the model is called.
      this.#waitUntil(ended)
      const { producer, context, response } = await this.#accept(chat)
      const respond = async (signal: AbortSignal) => {
        // The application gets a copy, so that its changes to the prompt do not reach the saved answer.
        const messages = structuredClone(context.messages)
        return await this.options.respond({ ...context, messages, signal })
      }
      producer.run(respond).catch(this.#report).finally(end)
      return this.options.keepOpen ? createOpenResponse(response, ended) : Response.json(response)
    } catch (error) {
      end()
      throw error
    }
  }

  /** Checks a tab's change against the saved chat, and saves it with the claim of a new turn. */
  async #accept({ context: chatContext, bus, store, notices }: Chat) {
    const { maxRequestBytes = requestLimits.bytes, authorize } = this.options
    const { version, change, body = {} } = await parseTurnRequest(chatContext.request, maxRequestBytes)

    const loaded = await store.load()
    const start = beginTurn(loaded.messages, change, {
      id: crypto.randomUUID(),
      status: 'running',
      startedMs: Date.now(),
    })
    if (version !== loaded.version) throw createStaleRefusal()

    checkChatSize(start.messages)

    const context: TurnContext = { ...chatContext, change, body, messages: toPrompt(start.messages) }
    const refused = await authorize?.(context)
    if (refused instanceof Response) throw new Refusal(refused)

    const producer = new Producer({ bus, store, notices, onError: this.#report }, start)
    await producer.claim(loaded)
    const response: TurnResponse = { channel: notices.channel, message: start.message }
    return { producer, context, response }
  }

  #waitUntil(ended: Promise<void>): void {
    const { waitUntil } = this.options
    try {
      waitUntil?.(ended)
    } catch (cause) {
      throw new TypeError('waitUntil has thrown; if it is a method, pass (saved) => ctx.waitUntil(saved)', { cause })
    }
  }

  /** Tells the producer of a running turn to stop. Other turns are ignored, so that requests cannot create channels. */
  async stop({ context, bus, store, notices }: Chat): Promise<Response> {
    const wanted = new URL(context.request.url).searchParams.get('turn')
    const { messages } = await store.load()
    const running = findRunningTurn(messages)
    if (running && running.turn.id === wanted) {
      await cancelStream(bus, turnChannel(notices.channel, wanted)).catch((error) => {
        this.#report(error)
        throw createRefusal('unavailable', 'The response cannot be stopped at the moment. Try again.')
      })
    }
    return new Response(null, { status: 204 })
  }

  /** Passes an error to the application. If `onError` throws, the turn must still end and be saved. */
  readonly #report = (error: unknown): void => {
    const { onError = console.error } = this.options
    try {
      onError(error)
    } catch (failure) {
      console.error(failure)
    }
  }
}

/** Counts what each user has in progress. */
class UserLimit {
  readonly #counts = new Map<string, number>()

  constructor(
    private readonly max: number,
    private readonly advice: string,
  ) {}

  /** Counts one more, and returns the function that ends it. Throws `Refusal` if the user is at the limit. */
  acquire(user: string): () => void {
    const count = this.#counts.get(user) ?? 0
    if (count >= this.max) throw createRefusal('too_many_requests', this.advice)
    this.#counts.set(user, count + 1)
    return () => {
      const remaining = (this.#counts.get(user) ?? 0) - 1
      if (remaining > 0) this.#counts.set(user, remaining)
      else this.#counts.delete(user)
    }
  }
}

/**
 * Returns a response whose first line is the JSON of `body`. Empty lines follow until `ended`, so no proxy closes it.
 */
const createOpenResponse = (body: TurnResponse, ended: Promise<void>): Response => {
  const encoder = new TextEncoder()
  let timer: ReturnType<typeof setInterval> | undefined
  let isCancelled = false
  const stream = new ReadableStream<Uint8Array>({
    start(controller) {
      controller.enqueue(encoder.encode(`${JSON.stringify(body)}\n`))
      timer = setInterval(() => controller.enqueue(encoder.encode('\n')), claimLimits.heartbeatMs)
      void ended.then(() => {
        clearInterval(timer)
        if (!isCancelled) controller.close()
      })
    },
    cancel() {
      isCancelled = true
      clearInterval(timer)
    },
  })

  // Proxies and runtimes neither compress nor buffer this content type, so the first line arrives immediately.
  const headers = {
    'content-type': 'text/event-stream',
    'cache-control': 'no-store, no-transform',
    'x-accel-buffering': 'no',
  }
  return new Response(stream, { headers })
}
