// One chat in the application's database. Every write is a compare-and-set on the version that was loaded, so neither a
// second process nor a paused one can save over changes that it has not seen.
import type { UIMessage } from 'ai'
import type { Version } from '../protocol.js'
import type { ChatContext, ChatRouteOptions } from './options.js'
import { Refusal } from './refusal.js'

export interface LoadedChat {
  readonly messages: readonly UIMessage[]
  readonly version: Version
}

/**
 * How long `load` or `save` may take. A turn keeps its claim while it waits, so a query that hangs would lock the chat
 * for ever. A save that takes effect after its timeout is still conditional, and so does no harm.
 */
export const queryTimeoutMs = 15_000

export class ChatStore {
  constructor(
    private readonly options: Pick<ChatRouteOptions, 'load' | 'save'>,
    private readonly context: ChatContext,
    /** Called when a save ends after its timeout. It may have changed the chat, and its caller has told nobody. */
    private readonly onLateSave: () => void,
  ) {}

  /** Throws `Refusal` if the application refuses the chat to this user. */
  async load(): Promise<LoadedChat> {
    const chat = await withTimeout('load', this.options.load(this.context))
    if (chat instanceof Response) throw new Refusal(chat)
    if (!chat) return { messages: [], version: null }

    const hasVersion = typeof chat.version === 'string' || typeof chat.version === 'number'
    if (!Array.isArray(chat.messages) || !hasVersion)
      throw new TypeError('load must return { messages, version }, with a string or a number as the version')
    if (!chat.messages.every((message) => Array.isArray(message?.parts)))
      throw new TypeError('load has returned a message without parts: convert chats that AI SDK 4 has saved')
    return chat
  }

  /** Replaces the messages of `loaded`. Returns false if the chat has changed since it was loaded. */
  async save(loaded: LoadedChat, messages: UIMessage[]): Promise<boolean> {
    const saving = this.options.save({ ...this.context, messages, version: loaded.version ?? undefined })
    const isSaved = await withTimeout('save', saving, this.onLateSave)
    if (typeof isSaved !== 'boolean') throw new TypeError('save must return true if it has saved, and false otherwise')
    return isSaved
  }
}

const withTimeout = async <Result>(
  name: string,
  query: Result | PromiseLike<Result>,
  onLateEnd = (): void => {},
): Promise<Result> => {
  let timer: ReturnType<typeof setTimeout> | undefined
  const timeout = new Promise<never>((_resolve, reject) => {
    timer = setTimeout(() => {
      reject(new Error(`${name} has taken more than ${queryTimeoutMs} ms`))
      Promise.resolve(query).then(onLateEnd, onLateEnd)
    }, queryTimeoutMs)
  })
  try {
    return await Promise.race([query, timeout])
  } finally {
    clearTimeout(timer)
  }
}
