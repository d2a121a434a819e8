// The route handlers behind `CarillonChatTransport`. They own a chat's history: a tab sends only what is new, and
// everything else comes from the application's database. The text of a running response bypasses them.
//
// Every channel name contains the user, which comes from the application. So whatever a request says, it reaches only
// that user's channels.
import type { UIMessage } from 'ai'
import type { Bus } from '../../client/public.js'
import { cancelStream } from '../../streams/write.js'
import { findRunningTurn } from '../messages.js'
import { chatChannel, type TurnResponse, turnChannel } from '../protocol.js'
import { checkSdkVersion } from '../sdk-version.js'
import { chatLimits, measureChat } from './chat-size.js'
import { beginTurn, createStaleRefusal, markLost, withoutReplaced } from './history.js'
import { checkUser, isChatId, maxChatIdLength } from './names.js'
import { Notices } from './notices.js'
import type { ChatContext, ChatRouteOptions, TurnContext } from './options.js'
import { parseTurnRequest } from './parse-request.js'
import { Producer } from './producer.js'
import { toPrompt } from './prompt.js'
import { createRefusal, Refusal } from './refusal.js'
import { createJsonResponse, createOpenResponse } from './responses.js'
import { ChatStore, type LoadedChat } from './store.js'
import { formatUpdate } from './update.js'
import { type Share, UserQuota, userLimits } from './user-quota.js'

/** Handlers for one URL: GET returns a chat, POST starts a turn, and DELETE stops one. */
export type ChatRoute = Record<'GET' | 'POST' | 'DELETE', (request: Request) => Promise<Response>>

/** Everything that the route needs to serve one request. */
interface Chat {
  readonly context: ChatContext
  readonly bus: Bus
  readonly store: ChatStore
  readonly notices: Notices
  /** What the request holds of its user's quota. */
  readonly share: Share
}

/**
 * Creates the handlers of a chat route. They take and return standard requests and responses, and reject if one of the
 * application's functions throws before a turn is accepted. Throws TypeError if a required option is missing, or if the
 * package `ai` does not have version 7. {@link ChatRouteOptions} says what each function must do.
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
  checkSdkVersion()
  for (const name of ['user', 'load', 'save', 'respond'] as const) {
    if (typeof options[name] !== 'function') throw new TypeError(`createChatRoute needs the function ${name}`)
  }
  if (!options.bus) throw new TypeError('createChatRoute needs a client as its option bus')
  for (const name of ['browserTools', 'fileSchemes'] as const) {
    if (!Array.isArray(options[name] ?? [])) throw new TypeError(`${name} must be a list of names`)
  }
  for (const name of ['maxRequestBytes', 'maxChatBytes'] as const) {
    const isPositive = (options[name] ?? 1) > 0
    if (!isPositive) throw new TypeError(`${name} must be a number above 0`)
  }

  // The route passes the application's messages and versions through, and relies only on what all of them share.
  const route = new Route(options as unknown as ChatRouteOptions)
  return {
    GET: (request) => route.serve(request, (chat) => route.get(chat)),
    POST: (request) => route.serve(request, (chat) => route.post(chat)),
    DELETE: (request) => route.serve(request, (chat) => route.stop(chat)),
  }
}

class Route {
  readonly #maxChatBytes: number
  /** Requests have their own quota, so that running turns never keep a user from loading or stopping them. */
  readonly #requests: UserQuota
  readonly #turns: UserQuota

  constructor(private readonly options: ChatRouteOptions) {
    this.#maxChatBytes = options.maxChatBytes ?? chatLimits.bytes
    const bytes = userLimits.chats * this.#maxChatBytes
    this.#requests = new UserQuota({
      count: userLimits.requests,
      bytes,
      advice: 'Too many requests at a time. Try again.',
    })
    this.#turns = new UserQuota({
      count: userLimits.turns,
      bytes,
      advice: 'Too many responses are running. Wait for one, or stop it.',
    })
  }

  /** Finds the request's user and chat, and passes them to the handler of its method. */
  async serve(request: Request, handle: (chat: Chat) => Promise<Response>): Promise<Response> {
    try {
      const context = await this.#identify(request)
      const share = this.#requests.acquire(context.user)
      try {
        return await handle(await this.#open(context, share))
      } finally {
        if (!share.awaitsUser) share.release()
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

  async #open(context: ChatContext, share: Share): Promise<Chat> {
    const { options } = this
    const bus = typeof options.bus === 'function' ? await options.bus(context) : options.bus
    const notices = new Notices(bus, chatChannel(context.user, context.chatId))
    const onLateSave = (): void => void notices.publish({ type: 'changed' }).catch(() => {})
    return { context, bus, notices, share, store: new ChatStore(options, context, onLateSave) }
  }

  /** Loads the chat within its user's quota. Until its size is known, it counts as the largest chat. */
  async #load({ store, share }: Chat): Promise<LoadedChat> {
    await share.reserve(this.#maxChatBytes)
    const loaded = await store.load()
    share.resize(measureChat(loaded.messages))
    return loaded
  }

  /** Responds with the saved messages that the tab lacks, or with 204 if it already has the chat's version. */
  async get(chat: Chat): Promise<Response> {
    const { version, messages } = await this.#loadWithoutDeadClaim(chat)
    const query = new URL(chat.context.request.url).searchParams
    if (query.get('version') === JSON.stringify(version))
      return new Response(null, { status: 204, headers: { 'cache-control': 'no-store' } })

    const known = new Set(query.get('digests')?.split('.'))
    const json = formatUpdate({ channel: chat.notices.channel, version }, withoutReplaced(messages), known)
    return createJsonResponse(json, chat.share)
  }

  /** Loads the chat. If the producer of its running turn has died, first saves that turn as lost. */
  async #loadWithoutDeadClaim(chat: Chat): Promise<LoadedChat> {
    const { store, notices } = chat
    const loaded = await this.#load(chat)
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
    const turnShare = this.#turns.acquire(chat.context.user)
    let end = (): void => {}
    const ended = new Promise<void>((resolve) => {
      end = resolve
    }).then(() => turnShare.release())

    try {
      // If `waitUntil` throws, that happens before anything is saved, and before the model is called.
      this.#waitUntil(ended)
      const { producer, context, response } = await this.#accept(chat, turnShare)
      const respond = async (signal: AbortSignal) => {
        // The application gets a copy, so that its changes to the prompt do not reach the saved answer.
        const messages = structuredClone(context.messages)
        return await this.options.respond({ ...context, messages, signal })
      }
      producer.run(respond).catch(this.#report).finally(end)
      const json = JSON.stringify(response)
      if (this.options.keepOpen) return createOpenResponse(json, chat.share, ended)
      return createJsonResponse(json, chat.share)
    } catch (error) {
      end()
      throw error
    }
  }

  /** Checks a tab's change against the saved chat, and saves it with the claim of a new turn. */
  async #accept(chat: Chat, turnShare: Share) {
    const { context: chatContext, bus, store, notices } = chat
    const { authorize, browserTools = [] } = this.options
    const { version, change, body = {} } = await parseTurnRequest(chatContext.request, this.options)

    const loaded = await this.#load(chat)
    const turn = { id: crypto.randomUUID(), status: 'running', startedMs: Date.now() } as const
    const start = beginTurn(loaded.messages, change, turn, browserTools)
    if (version !== loaded.version) throw createStaleRefusal()

    // An edit may shorten a chat that is too long. But an edit that fails deletes nothing, so the rest has a limit too.
    const history = withoutReplaced(start.messages)
    const savedBytes = measureChat(start.messages)
    const isTooLong =
      measureChat(history) > this.#maxChatBytes || savedBytes > chatLimits.withReplaced * this.#maxChatBytes
    if (isTooLong) throw createRefusal('too_large', 'This chat is too long. Start a new one.')
    turnShare.take(savedBytes)

    const context: TurnContext = { ...chatContext, change, body, messages: toPrompt(history) }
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
  async stop(chat: Chat): Promise<Response> {
    const { context, bus, notices } = chat
    const wanted = new URL(context.request.url).searchParams.get('turn')
    const { messages } = await this.#load(chat)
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
