// What an application gives to `createChatRoute`, and what its functions get.
import type { UIMessage, UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import type { ChatChange } from '../protocol.js'

type Awaitable<Value> = Value | PromiseLike<Value>

/** Names the chat that a request is about. */
export interface ChatContext {
  /** The result of the option `user`, as a string. */
  readonly user: string
  /** From the browser: 1 to 100 letters, digits, dots, hyphens or underscores. */
  readonly chatId: string
  readonly request: Request
}

/** A chat as the application's database has it. */
export interface SavedChat<Message extends UIMessage = UIMessage, Version = string | number> {
  readonly messages: readonly Message[]
  /** Any value that changes whenever `messages` change, and never returns to an earlier value. */
  readonly version: Version
}

/** Describes a turn that a tab has requested. */
export interface TurnContext<Message extends UIMessage = UIMessage> extends ChatContext {
  /** What the browser has sent. */
  readonly change: ChatChange<Message>
  /**
   * The model's prompt: the saved history with the change applied, and without what a provider may refuse of turns that
   * were interrupted or have failed.
   */
  readonly messages: Message[]
  /** From the browser: the option `body` of `sendMessage`, or an empty object. */
  readonly body: Readonly<Record<string, unknown>>
}

export interface RespondContext<Message extends UIMessage = UIMessage> extends TurnContext<Message> {
  /** Aborts when the response is stopped or fails, but not when the browser disconnects. Pass it to the model call. */
  readonly signal: AbortSignal
}

export interface ChatRouteOptions<Message extends UIMessage = UIMessage, Version = string | number> {
  /** A client of the nodes, or a function that returns the client for a request, such as that of the user's tenant. */
  readonly bus: Bus | ((context: ChatContext) => Awaitable<Bus>)
  /**
   * Returns the id of the signed-in user, which must not contain `:` or `*`. Without one, the request gets status 401.
   * The user's token needs the permission to subscribe to `response:<user>:*`.
   */
  readonly user: (request: Request) => Awaitable<string | number | null | undefined>
  /**
   * Returns the chat exactly as it was last saved, or nothing for a new chat. A `Response` refuses the request, as for
   * the chat of another user. With the status 408, 429 or 5xx, it counts as a failure, and the load is repeated.
   */
  readonly load: (context: ChatContext) => Awaitable<SavedChat<Message, Version> | Response | null | undefined>
  /**
   * Replaces the chat's messages and gives the chat a new version, in one atomic step, but only if the chat still has
   * the version `version`. If `version` is undefined, creates the chat unless it exists. Returns whether it has saved.
   */
  readonly save: (context: ChatContext & { messages: Message[]; version: Version | undefined }) => Awaitable<boolean>
  /** Is called before anything of a turn is saved. A `Response` refuses the turn, as for a rate limit. */
  readonly authorize?: ((context: TurnContext<Message>) => Awaitable<Response | undefined>) | undefined
  /**
   * Starts the model, and returns the result of `toUIMessageStream`. It may instead return the `fetch` response of a
   * server that speaks the AI SDK's UI message stream protocol.
   */
  readonly respond: (context: RespondContext<Message>) => Awaitable<ReadableStream<UIMessageChunk> | Response>
  /** The names of the tools that run in the browser. A page can supply the results of no others. Default: none. */
  readonly browserTools?: readonly string[] | undefined
  /**
   * The schemes that the URL of an attached file may have besides `http`, `https` and `data`, such as `['gs', 's3']`.
   * The provider reads such a file with your credentials, so check its URL in `authorize`. Default: none.
   */
  readonly fileSchemes?: readonly string[] | undefined
  /** Keeps the process running until a turn's answer is saved, as `after` of Next.js does. */
  readonly waitUntil?: ((saved: Promise<void>) => void) | undefined
  /**
   * If true, the response to a POST stays open until the answer is saved. Use it where `waitUntil` ends before a long
   * response does, as on Cloudflare Workers. Default: false.
   */
  readonly keepOpen?: boolean | undefined
  /** The largest body of a POST, in bytes. It includes the files that are attached as data URLs. Default: 4 MiB. */
  readonly maxRequestBytes?: number | undefined
  /**
   * The largest chat that takes another turn, in bytes. Each character counts as one, and each JSON value as 64 more.
   * One user's requests may hold four times as much in memory, and so may the user's turns. Default: 16 MiB.
   */
  readonly maxChatBytes?: number | undefined
  /** Receives the errors that no HTTP response can report, such as a failed model or tool. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined
}
