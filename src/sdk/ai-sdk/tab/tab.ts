// Keeps one chat object of the SDK right. It always shows the saved messages, with two additions: the response that is
// running, and what the user has just entered.
import type { ChatStatus, UIMessage, UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import { copyJson, findRunningTurn, getTurn, hasSameContent, type RunningTurn, withTurn } from '../messages.js'
import { type ChatState, type TurnResponse, turnChannel, type Version } from '../protocol.js'
import { describeChange, findResults, type SdkRequest, type ShownChat, withLocalResults } from './changes.js'
import { ChatError, createAbortError, createLostError, isAccessLost } from './errors.js'
import { OwnTurn } from './own-turn.js'
import type { RouteClient } from './route-client.js'
import { SavedCopy } from './saved-copy.js'
import { WatchedTurn } from './watched-turn.js'

/** The members of the SDK's `AbstractChat` that a tab uses. `setStatus` is protected there. */
export interface SdkChat {
  messages: UIMessage[]
  readonly status: ChatStatus
  readonly error: Error | undefined
  generateId(): string
  stop(): Promise<void>
  setStatus(state: { status: ChatStatus; error?: Error | undefined }): void
}

export interface SendRequest extends SdkRequest {
  readonly abortSignal: AbortSignal | undefined
  readonly headers?: Record<string, string> | Headers | undefined
  readonly body?: object | undefined
}

/**
 * If a response is still running this long after the user has stopped it, the tab asks the route to stop it again. The
 * first request may have been lost in a restart of all nodes.
 */
export const repeatStopMs = 10_000

/** What the user sees, as far as a change depends on it. The version is undefined until the saved chat is shown. */
interface VisibleState extends ShownChat {
  readonly version: Version | undefined
}

/** The situation in which the user has sent something. It may have changed by the time that request is at the front. */
interface SendMoment {
  readonly shown: VisibleState
  readonly followsStop: boolean
  /** True if the request's last message is one that the user has just entered or edited. */
  readonly isEntered: boolean
}

const toVisibleState = (version: Version | undefined, messages: readonly UIMessage[]): VisibleState => ({
  version,
  messages,
  runningId: findRunningTurn(messages)?.message.id,
})

const getLastId = ({ messages, runningId }: VisibleState): string | undefined => runningId ?? messages.at(-1)?.id

export interface TabListener {
  /** The route has not saved this message of the user. */
  onUnsent(message: UIMessage): void
  /** The first load has succeeded or failed. */
  onLoadEnd(): void
}

export class Tab {
  readonly #saved: SavedCopy
  #visibleState: VisibleState
  #followers = 0
  /**
   * The end of the queue of sends and stops. They run in the user's order, so a question waits for a stop before it.
   */
  #queue: Promise<unknown> = Promise.resolve()
  /** The number of sends that the route has not responded to. Meanwhile the chat shows the user's change. */
  #sending = 0
  /** The messages that the user has entered since the last rendering. */
  #entered: UIMessage[] = []
  #stops = 0
  #own: OwnTurn | undefined
  #watched: WatchedTurn | undefined
  /** The id of the assistant's message of the latest turn that this tab has begun. */
  #ownMessageId: string | undefined
  /** True while the chat's status is `streaming` because of a watched turn. */
  #showsStreaming = false
  /** True if the next rendering must drop the tab's tool results, because they will not be sent. */
  #dropsLocalResults = false
  #isLoading = true
  /** The error that the chat shows because it cannot be loaded. The next load that succeeds removes it. */
  #loadError: Error | undefined
  /** Is called after each load, while a stop waits for the end of its turn. */
  #wakeStop = (): void => {}

  constructor(
    readonly chat: SdkChat,
    private readonly bus: Bus,
    private readonly route: RouteClient,
    private readonly listener: TabListener,
  ) {
    this.#visibleState = toVisibleState(undefined, copyJson(chat.messages))
    this.#saved = new SavedCopy(bus, route, {
      onLoaded: () => this.#onLoaded(),
      onFailing: (error) => this.#onFailing(error),
      onNotSaved: (turn) => this.#onNotSaved(turn),
      onRefused: (error) => this.#onRefused(error),
    })
  }

  /** Keeps the chat current until the returned function is called. */
  follow(): () => void {
    let isFollowing = true
    this.#followers++
    this.#updateActivity()
    return () => {
      if (!isFollowing) return
      isFollowing = false
      this.#followers--
      this.#updateActivity()
    }
  }

  /** A chat that is no longer followed stays active until its own turn or its stop has ended. */
  get #isActive(): boolean {
    return this.#followers > 0 || this.#own !== undefined || this.#stops > 0
  }

  #updateActivity(): void {
    this.#saved.setActive(this.#isActive)
    if (!this.#isActive) this.#watch(undefined)
  }

  /** Sends the user's change, and returns the chunks of the response. Rejects with `ChatError`. */
  async send(request: SendRequest): Promise<ReadableStream<UIMessageChunk>> {
    // The SDK owns the status now, and goes on changing its messages.
    this.#showsStreaming = false
    const shown = this.#visibleState
    const entered = this.#findEntered(request.messages, shown)
    const frozen = { ...request, messages: copyJson(request.messages) }
    if (entered) {
      frozen.messages = frozen.messages.with(-1, entered)
      this.#entered.push(entered)
    }
    const followsStop = this.#stops > 0

    this.#sending++
    try {
      return await this.#enqueue(() => this.#begin(frozen, { shown, followsStop, isEntered: entered !== undefined }))
    } catch (error) {
      this.#dropsLocalResults = true
      if (error instanceof ChatError) await this.#catchUp(entered, error)
      throw error
    } finally {
      this.#sending--
      // A change that has failed is undone before the page can build on it.
      if (!this.#own) this.#renderMessages()
      this.renderSoon()
    }
  }

  /** Returns the message that the user has just entered or edited, if any. */
  #findEntered(messages: readonly UIMessage[], shown: VisibleState): UIMessage | undefined {
    const last = messages.at(-1)
    if (last?.role !== 'user') return undefined
    const original = [...shown.messages, ...this.#entered].find(({ id }) => id === last.id)
    if (!original) return copyJson(last)
    if (hasSameContent(original, last)) return undefined

    // An edit needs an id of its own, because the original stays saved until the edit has an answer.
    const edit = { ...last, id: this.chat.generateId() }
    this.chat.messages = messages.with(-1, edit)
    return copyJson(edit)
  }

  #enqueue<Result>(operation: () => Promise<Result>): Promise<Result> {
    const result = this.#queue.then(operation)
    this.#queue = result.catch(() => {})
    return result
  }

  async #begin(
    request: SendRequest,
    { shown, followsStop, isEntered }: SendMoment,
  ): Promise<ReadableStream<UIMessageChunk>> {
    // A new chat has no owner yet, so the route would save its question for whoever has signed in since the last load.
    if (this.#saved.state?.version === null) await this.#saved.reload()
    const state = await this.#getCurrentState()
    if (this.#isRedundant(request, state)) throw createAbortError()

    // A question to a chat that shows nothing yet follows whatever is saved.
    const isEarly = shown.version === undefined && getLastId(shown) === undefined && request.messages.length === 1
    const messages = isEarly ? [...state.messages, ...request.messages] : request.messages

    // The user cannot have seen the current version just after opening the chat, or just after stopping its turn. It
    // stands in for the version on the screen if it ends with the same message.
    const seen = followsStop ? this.#visibleState : shown
    const mayAdopt = shown.version === undefined || followsStop
    const adopts = isEarly || (mayAdopt && state.messages.at(-1)?.id === getLastId(seen))
    const isCurrent = shown.version === state.version
    if (!isCurrent && !adopts) throw createStaleError()

    const change = describeChange({ ...request, messages }, state.messages, seen)
    if (!change) throw isCurrent ? new ChatError('unsupported', unsupportedText) : createStaleError()
    // Only the request that has entered a message may add it. By now, it may have been handed back or deleted.
    if ('message' in change && !isEntered) throw createStaleError()

    const body = request.body as Record<string, unknown> | undefined
    const response = await this.route.begin({ version: state.version, change, body }, request.headers)
    return this.#readOwnTurn(response, messages, request.abortSignal)
  }

  async #getCurrentState(): Promise<ChatState> {
    while (!this.#saved.state) await this.#saved.reload()
    return this.#saved.state
  }

  /**
   * True for a continuation without results that must not be sent. The SDK asks for one whenever the last step has only
   * finished tool calls. That is right only in the tab that has begun the turn, and only if the turn is complete.
   */
  #isRedundant({ messages, trigger }: SendRequest, state: ChatState): boolean {
    if (messages.length === 0) return true
    const isContinuation = trigger === 'submit-message' && messages.at(-1)?.role === 'assistant'
    if (!isContinuation) return false

    const continued = state.messages.findLast(({ id }) => id === messages.at(-1)?.id)
    if (findResults(continued, messages).length > 0) return false
    const last = state.messages.at(-1)
    return last?.id !== this.#ownMessageId || getTurn(last) !== undefined
  }

  #readOwnTurn(
    { channel, message }: TurnResponse,
    sent: readonly UIMessage[],
    signal: AbortSignal | undefined,
  ): ReadableStream<UIMessageChunk> {
    const start = findRunningTurn([message])
    if (!start) throw new ChatError('refused', 'The server has not started a response.')
    this.#own?.end(createAbortError())
    this.#watch(undefined)
    this.#visibleState = { version: undefined, messages: sent, runningId: message.id }
    this.#ownMessageId = message.id

    const own = new OwnTurn(this.bus, turnChannel(channel, start.turn.id), start, {
      onStreamEnded: () => this.#saved.reloadSoon(),
      onReleased: (turn) => this.#onReleased(turn),
    })
    this.#own = own
    this.#saved.invalidate()
    this.#updateActivity()

    // The SDK's own `stop` ends only the reading. The tab then watches the turn like any other tab.
    signal?.addEventListener('abort', () => own.release())
    if (signal?.aborted) own.release()
    return own.chunks
  }

  #onReleased(turn: OwnTurn): void {
    if (this.#own !== turn) return
    this.#own = undefined
    // The SDK sends automatically only after a normal end. Otherwise results of browser tools would never be saved.
    if (!turn.hasEndedNormally) this.#dropsLocalResults = true
    this.#updateActivity()
    // Render before the SDK decides whether to send automatically, and again after it has set its status.
    this.#renderMessages()
    this.renderSoon()
  }

  /** Loads the chat after a send has failed, and hands the user's message back unless it was saved after all. */
  async #catchUp(entered: UIMessage | undefined, error: ChatError): Promise<void> {
    await this.#saved.reload().catch(() => {})
    // Without the saved chat, no rendering would undo the change.
    if (!this.#saved.state) this.chat.messages = copyJson([...this.#visibleState.messages])
    if (!entered) return

    const isStored = this.#saved.state?.messages.some(({ id }) => id === entered.id)
    // Only the route's response was lost, so the tab watches the turn, and the user needs no error.
    if (isStored && error.code !== 'stale') throw createAbortError()
    this.#entered = this.#entered.filter((message) => message !== entered)
    this.listener.onUnsent(entered)
  }

  /**
   * Stops the running turn, and resolves when its partial answer is saved and shown. A failure is shown in the chat.
   */
  async stop(): Promise<void> {
    // Only the turn that the user sees or has just requested is stopped, and no turn that another tab begins later.
    const seen = this.#watched?.start.turn.id
    const hasOwn = this.#own !== undefined || this.#sending > 0
    this.#stops++
    this.#updateActivity()
    void this.chat.stop()
    this.#render()

    try {
      await this.#enqueue(() => this.#stopTurn(seen, hasOwn))
    } catch (error) {
      this.#fail(error as Error)
    } finally {
      this.#stops--
      this.#render()
      this.#updateActivity()
    }
  }

  async #stopTurn(seen: string | undefined, hasOwn: boolean): Promise<void> {
    const findTurn = async (): Promise<string | undefined> => {
      const { messages } = await this.#getCurrentState()
      const running = findRunningTurn(messages)
      const isOwn = hasOwn && running?.message.id === this.#ownMessageId
      return isOwn || running?.turn.id === seen ? running?.turn.id : undefined
    }

    let requestedMs = Number.NEGATIVE_INFINITY
    for (let turn = await findTurn(); turn !== undefined; turn = await findTurn()) {
      const nextLoad = this.#waitForLoad()
      if (performance.now() >= requestedMs + repeatStopMs) {
        requestedMs = performance.now()
        await this.route.stop(turn)
      }
      await nextLoad
    }
  }

  /** Resolves after the next load of the chat, or after `repeatStopMs`. */
  #waitForLoad(): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, repeatStopMs)
      this.#wakeStop = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  #onLoaded(): void {
    if (this.#own) this.#checkOwnTurn(this.#own, this.#saved.state?.messages ?? [])
    this.#clearLoadError()
    this.#render()
    this.#endLoading()
    this.#wakeStop()
  }

  /** Shows that the chat cannot be loaded, unless it shows another error. A running turn goes on. */
  #onFailing(error: Error): void {
    const { chat } = this
    // A send reports its own failure.
    if (this.#sending === 0 && !chat.error) {
      this.#loadError = error
      chat.setStatus({ status: chat.status === 'ready' ? 'error' : chat.status, error })
    }
    this.#endLoading()
  }

  #clearLoadError(): void {
    const { chat } = this
    const showsLoadError = chat.error !== undefined && chat.error === this.#loadError
    if (showsLoadError) chat.setStatus({ status: chat.status === 'error' ? 'ready' : chat.status, error: undefined })
    this.#loadError = undefined
  }

  #endLoading(): void {
    if (!this.#isLoading) return
    this.#isLoading = false
    this.listener.onLoadEnd()
  }

  /** Ends the SDK's request if the saved chat shows that its turn is over, or that the application has intervened. */
  #checkOwnTurn(own: OwnTurn, messages: readonly UIMessage[]): void {
    const message = messages.find(({ id }) => id === own.start.message.id)
    if (message && hasSameContent(message, own.start.message)) return

    const turn = getTurn(message)
    const isSameTurn = turn?.id === own.start.turn.id
    if (message && !turn) own.end(undefined)
    else if (!message && own.start.turn.replaces) own.endWithoutMessage()
    else if (isSameTurn && turn.status === 'failed')
      own.end(new ChatError('failed', turn.errorText ?? createLostError().message))
    else if (isSameTurn && turn.status === 'lost') own.end(createLostError())
    else own.end(createAbortError())
  }

  #onNotSaved(turn: string): void {
    const error = new ChatError('not_saved', 'The response could not be saved.')
    if (this.#own?.start.turn.id === turn) this.#own.end(error)
    else if (this.#watched?.start.turn.id === turn) this.#fail(error)
  }

  /** Ends the watched turn, because this tab would never learn how it has ended. */
  #onRefused(error: Error): void {
    this.#watch(undefined)
    this.#showsStreaming = false
    this.#fail(error)
    if (isAccessLost(error)) this.#dropMessages()
    // A load that succeeds ends a refusal of the route, but not one of the nodes.
    if (error instanceof ChatError) this.#loadError = error
    this.#endLoading()
  }

  /** Whoever uses the page now must not read the chat. A later load that succeeds shows it again. */
  #dropMessages(): void {
    this.chat.messages = []
    this.#visibleState = toVisibleState(undefined, [])
  }

  /** Shows an error in the chat. */
  #fail(error: Error): void {
    if (this.#own) this.#own.end(error)
    else this.chat.setStatus({ status: this.#showsStreaming ? 'streaming' : 'error', error })
  }

  /** Renders after the SDK has finished with its current request, which sets the chat's status. */
  renderSoon(): void {
    setTimeout(() => this.#render(), 0)
  }

  #render(): void {
    const { state } = this.#saved
    if (!state || this.#sending > 0) return

    const running = findRunningTurn(state.messages)
    const shouldWatch = this.#isActive && !this.#own && this.#stops === 0
    this.#watch(shouldWatch ? running : undefined)
    this.#renderMessages()
    if (!this.#own) this.#renderStatus()
  }

  /** Watches this turn, or none. If the application has changed the turn's message, the replay starts over. */
  #watch(running: RunningTurn | undefined): void {
    const channel = this.#saved.state?.channel
    if (running && this.#watched && hasSameContent(running.message, this.#watched.start.message)) return
    this.#watched?.close()
    this.#watched = undefined
    if (!running || !channel) return

    this.#watched = new WatchedTurn(this.bus, turnChannel(channel, running.turn.id), running, {
      onUpdate: () => this.#renderMessages(),
      onStreamEnded: () => this.#saved.reloadSoon(),
    })
  }

  #renderMessages(): void {
    const { state } = this.#saved
    if (!state || this.#sending > 0) return

    const last = state.messages.at(-1)
    const current = this.chat.messages
    const byId = new Map(current.map((message) => [message.id, message]))
    const next = state.messages.map((saved) => {
      const local = byId.get(saved.id)
      const visible = this.#toVisibleMessage(saved, local, saved === last)
      // An unchanged message keeps its identity. The chat gets copies, because the SDK and the page may change them.
      return local?.role === visible.role && hasSameContent(local, visible) ? local : copyJson(visible)
    })
    const hasChanged = next.length !== current.length || next.some((message, index) => message !== current[index])
    if (hasChanged) this.chat.messages = next

    // The SDK sends no decision that the user makes during a turn that it does not read. The user must decide again.
    this.#dropsLocalResults = !this.#own && getTurn(last)?.status === 'running'
    this.#visibleState = toVisibleState(state.version, state.messages)
    this.#entered = []
  }

  /** Returns what the chat shows in the place of a saved message. */
  #toVisibleMessage(saved: UIMessage, local: UIMessage | undefined, isLast: boolean): UIMessage {
    if (saved.id === this.#watched?.message.id) return this.#watched.message
    const isOwn = saved.id === this.#own?.start.message.id
    const isRunning = getTurn(saved)?.status === 'running'
    if (!isOwn && !isRunning && !isLast) return saved

    const isBeingStopped = isRunning && this.#stops > 0
    if (isOwn || isBeingStopped) return local ?? withTurn(saved, undefined)
    return withLocalResults(saved, this.#dropsLocalResults ? undefined : local)
  }

  #renderStatus(): void {
    const { chat } = this
    const { error } = chat
    if (this.#watched) chat.setStatus({ status: 'streaming', error })
    else if (this.#showsStreaming) chat.setStatus({ status: error ? 'error' : 'ready', error })
    this.#showsStreaming = this.#watched !== undefined
  }
}

const createStaleError = (): ChatError =>
  new ChatError('stale', 'The chat has changed in the meantime. Check it, and try again.')

const unsupportedText = 'This change to earlier messages cannot be saved. Edit a question, or ask a new one.'
