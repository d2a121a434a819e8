// The entry point `carillon/ai-sdk/vue`: a chat of the AI SDK for Vue, connected to a route of `createChatRoute`.
import { AbstractChat, type ChatInit, type ChatState, type ChatStatus, type UIMessage } from 'ai'
import {
  type ComputedRef,
  computed,
  type MaybeRefOrGetter,
  onMounted,
  shallowReactive,
  shallowRef,
  toValue,
  watch,
} from 'vue'
import { CarillonChatTransport, type ChatTransportOptions } from './tab/transport.js'

export interface UseCarillonChatOptions<Message extends UIMessage = UIMessage>
  extends Omit<ChatTransportOptions<Message>, 'onLoadEnd'>,
    Omit<ChatInit<Message>, 'id' | 'transport' | 'experimental_queue'> {
  /** The id of the chat. If it is a ref or a getter, the component follows it to another chat. */
  readonly id: MaybeRefOrGetter<string>
}

export interface UseCarillonChatResult<Message extends UIMessage = UIMessage>
  extends Pick<
    AbstractChat<Message>,
    'sendMessage' | 'regenerate' | 'addToolOutput' | 'addToolApprovalResponse' | 'clearError' | 'stop'
  > {
  /** A message that changes is a new object with new parts. The others keep their identity. */
  readonly messages: ComputedRef<Message[]>
  readonly status: ComputedRef<ChatStatus>
  readonly error: ComputedRef<Error | undefined>
  /** True until the first load of the chat has succeeded or failed. */
  readonly isLoading: ComputedRef<boolean>
}

/**
 * Like `useChat` of `@ai-sdk/vue`, but the chat is loaded from the route, and follows the turns of other tabs. Call it
 * in a component's setup. The option `messages` only fills the first rendering of the first chat. `stop` stops the
 * response in all tabs, and unmounting never does. Throws TypeError without `bus`.
 *
 * @example
 * ```ts
 * import { useCarillonChat } from 'carillon/ai-sdk/vue'
 *
 * const { messages, sendMessage } = useCarillonChat({ id: crypto.randomUUID(), bus })
 * const ask = () => sendMessage({ text: 'What is a carillon?' })
 * ```
 */
export const useCarillonChat = <Message extends UIMessage = UIMessage>(
  options: UseCarillonChatOptions<Message>,
): UseCarillonChatResult<Message> => {
  const current = shallowRef(createChat(options, toValue(options.id), options.messages ?? []))
  const switchChat = (id: string): void => {
    current.value = createChat(options, id, [])
  }
  watch(() => toValue(options.id), switchChat, { flush: 'sync' })

  // A server never mounts a component, so it renders the first messages without any request.
  onMounted(() => {
    watch(current, ({ chat, transport }, _old, onCleanup) => onCleanup(transport.follow(chat)), { immediate: true })
  })

  /** Follows the chat during an action, which may come before the component is mounted. */
  const act = async <Result>(action: (chat: AbstractChat<Message>) => Result): Promise<Awaited<Result>> => {
    const { chat, transport } = current.value
    const unfollow = transport.follow(chat)
    try {
      return await action(chat)
    } finally {
      unfollow()
    }
  }

  return {
    messages: computed(() => current.value.chat.messages),
    status: computed(() => current.value.chat.status),
    error: computed(() => current.value.chat.error),
    isLoading: computed(() => current.value.isLoading.value),
    sendMessage: (message, request) => act((chat) => chat.sendMessage(message, request)),
    regenerate: (request) => act((chat) => chat.regenerate(request)),
    addToolOutput: (output) => current.value.chat.addToolOutput(output),
    addToolApprovalResponse: (response) => current.value.chat.addToolApprovalResponse(response),
    clearError: () => current.value.chat.clearError(),
    stop: () => act(() => current.value.transport.stop()),
  }
}

class VueChat<Message extends UIMessage> extends AbstractChat<Message> {}

const createChat = <Message extends UIMessage>(
  options: UseCarillonChatOptions<Message>,
  id: string,
  messages: Message[],
) => {
  const isLoading = shallowRef(true)
  const onLoadEnd = (): void => {
    isLoading.value = false
  }
  const transport = new CarillonChatTransport<Message>({ ...options, onLoadEnd })
  const chat = new VueChat<Message>({ ...options, id, transport, state: createState(messages) })
  return { chat, transport, isLoading }
}

/** The SDK changes the parts of a running answer in place, which Vue would not notice. So Vue gets copies of them. */
const copyParts = <Message extends UIMessage>(message: Message): Message => ({
  ...message,
  parts: message.parts.map((part) => ({ ...part })),
})

const createState = <Message extends UIMessage>(messages: Message[]): ChatState<Message> => {
  const state: ChatState<Message> = shallowReactive({
    status: 'ready',
    error: undefined,
    messages,
    pushMessage(message) {
      state.messages = [...state.messages, copyParts(message)]
    },
    popMessage() {
      state.messages = state.messages.slice(0, -1)
    },
    replaceMessage(index, message) {
      state.messages = state.messages.with(index, copyParts(message))
    },
    // The SDK takes snapshots only of messages, and of undefined.
    snapshot: <Value>(value: Value): Value => value && (copyParts(value as unknown as Message) as unknown as Value),
  })
  return state
}
