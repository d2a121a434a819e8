'use client'

// The entry point `carillon/ai-sdk/react`: the AI SDK's `useChat`, connected to a route of `createChatRoute`.
import { Chat, type UIMessage, type UseChatHelpers, useChat } from '@ai-sdk/react'
import { useContext, useLayoutEffect, useMemo, useReducer } from 'react'
import type { Bus } from '../client/public.js'
import { CarillonContext } from '../react/context.js'
import { CarillonChatTransport, type ChatTransportOptions } from './tab/transport.js'

/**
 * The options of a chat. They come from `@ai-sdk/react`, which may have another version of `ai` than the application.
 */
type ChatInit<Message extends UIMessage> = ConstructorParameters<typeof Chat<Message>>[0]

export interface UseCarillonChatOptions<Message extends UIMessage = UIMessage>
  extends Omit<ChatTransportOptions<Message>, 'bus' | 'onLoadEnd'>,
    Omit<ChatInit<Message>, 'id' | 'transport' | 'experimental_queue'> {
  /** The id of the chat. */
  readonly id: string
  /** A client whose token may subscribe to `response:<user>:*`. Default: the client of `CarillonProvider`. */
  readonly bus?: Bus | undefined
  /** The least time between two renderings of a running response, in milliseconds. Default: none. */
  readonly throttle?: number | undefined
}

/**
 * The result of `useChat`. What `setMessages` changes is saved by the next `sendMessage` or `regenerate`, if it only
 * removes the last messages or edits the last question that remains. Any other change fails that request.
 */
export type UseCarillonChatResult<Message extends UIMessage = UIMessage> = UseChatHelpers<Message> & {
  /** True until the first load of the chat has succeeded or failed. */
  readonly isLoading: boolean
}

/**
 * Like `useChat`, but the chat is loaded from the route, and follows the turns of other tabs. The option `messages`
 * only fills the first rendering. `stop` stops the response in all tabs, and unmounting never does. Callbacks such as
 * `onToolCall` run only in the tab that has begun the turn.
 *
 * @example
 * ```tsx
 * import { useCarillonChat } from 'carillon/ai-sdk/react'
 *
 * export function Chat({ id }: { id: string }) {
 *   const { messages, sendMessage, error } = useCarillonChat({ id })
 *   return (
 *     <>
 *       {messages.map(({ id, parts }) => <p key={id}>{parts.map((part) => part.type === 'text' && part.text)}</p>)}
 *       {error && <p role="alert">{error.message}</p>}
 *       <button onClick={() => sendMessage({ text: 'What is a carillon?' })}>Ask</button>
 *     </>
 *   )
 * }
 * ```
 */
export const useCarillonChat = <Message extends UIMessage = UIMessage>(
  options: UseCarillonChatOptions<Message>,
): UseCarillonChatResult<Message> => {
  const provided = useContext(CarillonContext)
  const { id, bus = provided?.bus, api, throttle } = options
  if (!bus) throw new TypeError('useCarillonChat needs a CarillonProvider above it, or a client as its option bus')

  const userKnown = bus === provided?.bus ? provided.userKnown : undefined
  const [, render] = useReducer((count: number) => count + 1, 0)
  // biome-ignore lint/correctness/useExhaustiveDependencies: only another chat, client or route needs a new chat object
  const { chat, transport, latest, load } = useMemo(
    () => createChat(options, { bus, userKnown, render }),
    [id, bus, api],
  )
  useLayoutEffect(() => {
    latest.current = options
  })
  // A layout effect runs before all ordinary effects, so a child component can send a message from its own effect.
  useLayoutEffect(() => transport.follow(chat), [chat, transport])

  const helpers = useChat({ chat, ...(throttle !== undefined && { throttle }) })
  const isSignedOut = bus === provided?.bus && provided.isSignedOut
  const messages = isSignedOut ? noMessages : helpers.messages
  return { ...helpers, messages, stop: transport.stop, isLoading: !load.hasEnded }
}

const noMessages: never[] = []

/** What a chat needs of its component. */
interface Surroundings {
  readonly bus: Bus
  /** Undefined if the chat has a client of its own, and so does not depend on the provider's user. */
  readonly userKnown: Promise<void> | undefined
  render(): void
}

/**
 * Creates a chat that calls the callbacks in `latest`. Each chat has its own `latest`, because a chat may still be
 * finishing its turn when the component already shows another one.
 */
const createChat = <Message extends UIMessage>(
  options: UseCarillonChatOptions<Message>,
  { bus, userKnown, render }: Surroundings,
) => {
  const { bus: _bus, api, fetch: _fetch, onUnsent: _onUnsent, throttle: _throttle, ...init } = options
  const latest = { current: options }
  const load = { hasEnded: false }
  const transport = new CarillonChatTransport<Message>({
    bus,
    api,
    async fetch(url, request) {
      // Until the user is known, the application's `fetch` may lack the credentials, and the route would refuse it.
      await userKnown
      const send = latest.current.fetch ?? globalThis.fetch
      return await send(url, request)
    },
    onUnsent: (message) => latest.current.onUnsent?.(message),
    onLoadEnd() {
      load.hasEnded = true
      render()
    },
  })
  const chat = new Chat<Message>({
    ...init,
    transport,
    onToolCall: (event) => latest.current.onToolCall?.(event),
    onData: (part) => latest.current.onData?.(part),
    onFinish: (event) => latest.current.onFinish?.(event),
    onError: (error) => latest.current.onError?.(error),
    sendAutomaticallyWhen: (event) => latest.current.sendAutomaticallyWhen?.(event) ?? false,
  })
  return { chat, transport, latest, load }
}
