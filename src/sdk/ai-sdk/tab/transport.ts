// The browser's side of a chat: a `ChatTransport` for the AI SDK, which also keeps its chat object current.
import type { ChatTransport, UIMessage, UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import { checkSdkVersion } from '../sdk-version.js'
import { RouteClient } from './route-client.js'
import { type SdkChat, Tab } from './tab.js'

export interface ChatTransportOptions<Message extends UIMessage = UIMessage> {
  /** A client whose token may subscribe to `response:<user>:*`. */
  readonly bus: Bus
  /** The URL of the handlers from `createChatRoute`. Default: `/api/chat`. */
  readonly api?: string | undefined
  /** Sends the requests to `api`. Wrap the global `fetch` to add headers or credentials. */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined
  /**
   * Gets a message of the user that the route has not saved, as when another tab was faster. The chat no longer shows
   * that message, so put its text back into the input field.
   */
  readonly onUnsent?: ((message: Message) => void) | undefined
  /** Is called once, when the first load has ended. The chat then has its saved messages, or an error. */
  readonly onLoadEnd?: (() => void) | undefined
}

/**
 * Connects one `Chat` object of the AI SDK to a route of `createChatRoute`. Pass the transport to the chat, and the
 * chat to {@link CarillonChatTransport.follow}. In React and Vue, `useCarillonChat` does both. Throws TypeError
 * without `bus`, or if the package `ai` does not have version 7.
 *
 * @example
 * ```ts
 * import { Chat } from '@ai-sdk/react'
 * import { CarillonChatTransport } from 'carillon/ai-sdk'
 *
 * const transport = new CarillonChatTransport({ bus })
 * const chat = new Chat({ id: crypto.randomUUID(), transport })
 * const unfollow = transport.follow(chat)
 * await chat.sendMessage({ text: 'What is a carillon?' })
 * // Later, when the user leaves the chat:
 * unfollow()
 * ```
 */
export class CarillonChatTransport<Message extends UIMessage = UIMessage> implements ChatTransport<Message> {
  readonly #options: ChatTransportOptions<Message>
  #tab: Tab | undefined

  constructor(options: ChatTransportOptions<Message>) {
    checkSdkVersion()
    if (!options?.bus) throw new TypeError('CarillonChatTransport needs a client as its option bus')
    this.#options = options
  }

  /** Keeps Vue from wrapping this object in a proxy, through which its private fields could not be read. */
  get [Symbol.toStringTag](): string {
    return 'CarillonChatTransport'
  }

  /**
   * Loads the saved messages into the chat, and keeps them current, including the responses that other tabs request.
   * Returns the function that stops following, which never stops a response. Throws TypeError for a second chat,
   * and for a chat of another major version of the SDK that lacks what this transport needs.
   */
  follow(chat: { readonly id: string; messages: Message[]; stop(): Promise<void> }): () => void {
    const sdkChat = chat as unknown as SdkChat
    if (typeof sdkChat.setStatus !== 'function') throw new TypeError('follow needs a Chat object of AI SDK 7')
    if (this.#tab && this.#tab.chat !== sdkChat) throw new TypeError('create one CarillonChatTransport for each chat')

    const { bus, api = '/api/chat', onUnsent, onLoadEnd } = this.#options
    const fetch = (url: string, init: RequestInit) => (this.#options.fetch ?? globalThis.fetch)(url, init)
    const route = new RouteClient(api, fetch, chat.id)
    this.#tab ??= new Tab(sdkChat, bus, route, {
      onUnsent: (message) => onUnsent?.(message as Message),
      onLoadEnd: () => onLoadEnd?.(),
    })
    return this.#tab.follow()
  }

  /**
   * Stops the running response in all tabs, and resolves when its partial answer is saved. If that fails, the chat
   * shows the error. The chat's own `stop` does not stop the response, because the SDK also calls it when a page is
   * left.
   */
  readonly stop = async (): Promise<void> => {
    await this.#requireTab().stop()
  }

  /** Is called by the SDK. */
  async sendMessages(
    request: Parameters<ChatTransport<Message>['sendMessages']>[0],
  ): Promise<ReadableStream<UIMessageChunk>> {
    return await this.#requireTab().send(request)
  }

  /** Is called by the SDK for its option `resume`, which is needless: `follow` already shows a running response. */
  reconnectToStream(): Promise<null> {
    this.#tab?.renderSoon()
    return Promise.resolve(null)
  }

  #requireTab(): Tab {
    if (!this.#tab) throw new TypeError('call transport.follow(chat) before the chat is used')
    return this.#tab
  }
}
