// A tab's copy of the saved chat. It is loaded through the route whenever the chat may have changed: after a notice,
// after a reconnect or a gap, and once more when the notices have stopped.
import type { Bus, BusEvent, Subscription, SubscriptionStatus } from '../../client/public.js'
import { findRunningTurn } from '../messages.js'
import { type ChatState, claimLimits, isFinalStatus, type Notice } from '../protocol.js'
import { ChatError, createOtherUserError } from './errors.js'
import type { RouteClient } from './route-client.js'

export const reloadLimits = {
  /**
   * The chat is loaded this long after its last notice. A process that has died cannot say so, and may have saved
   * something just before. By this time, its last heartbeat has expired.
   */
  quietMs: claimLimits.ttlMs + 1000,
  /** How often the chat is loaded while a turn is running and no heartbeat arrives. */
  pollMs: 10_000,
  /** The shortest and the longest delay before a failed load is repeated. */
  retryMs: { first: 500, max: 10_000 },
}

export interface SavedCopyListener {
  /** The copy has been loaded, and may have changed. */
  onLoaded(): void
  /** The first load has failed, or later ones have failed for a while. They are repeated. */
  onFailing(error: Error): void
  /** The producer of this turn could not save its answer. */
  onNotSaved(turn: string): void
  /** The copy will not stay current, because the route or the nodes refuse this user. */
  onRefused(error: Error): void
}

export class SavedCopy {
  /** Undefined before the first load, after the route has refused one, and until a load shows this tab's new turn. */
  state: ChatState | undefined
  /** The result of the latest load, also if it is outdated. The next load gets only what has changed since. */
  #latest: ChatState | undefined
  /** The channel of the first load. It contains the user, so another channel means that another user has signed in. */
  #channel: string | undefined
  /** Counts the calls of `invalidate`. A response is discarded if its request was sent before the latest call. */
  #generation = 0
  #loading: Promise<void> | undefined
  #needsLoad = false
  #retryMs = reloadLimits.retryMs.first
  #timer: ReturnType<typeof setTimeout> | undefined
  #isActive = false
  #notices: { readonly channel: string; readonly subscription: Subscription<BusEvent<Notice>> } | undefined

  constructor(
    private readonly bus: Bus,
    private readonly route: RouteClient,
    private readonly listener: SavedCopyListener,
  ) {}

  /** Starts or stops keeping the copy current. */
  setActive(isActive: boolean): void {
    if (isActive === this.#isActive) return
    this.#isActive = isActive
    if (isActive) {
      this.reloadSoon()
    } else {
      this.#clearTimer()
      this.#unsubscribe()
    }
  }

  /** Discards the copy, because this tab has just changed the saved chat. */
  invalidate(): void {
    this.state = undefined
    this.#generation++
    this.reloadSoon()
  }

  /** Resolves when the copy includes everything that was saved before this call. Rejects with `ChatError`. */
  reload(): Promise<void> {
    this.#needsLoad = true
    this.#loading ??= this.#loadWhileNeeded()
    return this.#loading
  }

  /** Like `reload`, for callers that do not wait. A failed load is repeated. */
  reloadSoon(): void {
    this.reload().catch(() => {})
  }

  /** Loads with one request at a time, so that an older response cannot replace a newer one. */
  async #loadWhileNeeded(): Promise<void> {
    try {
      while (this.#needsLoad) {
        this.#needsLoad = false
        const generation = this.#generation
        const state = await this.route.load(this.#latest)
        this.#checkUser(state)
        if (generation === this.#generation) this.#onLoaded(state)
      }
    } catch (error) {
      this.#onLoadFailed(error as Error)
      throw error
    } finally {
      this.#loading = undefined
    }
  }

  /** Throws ChatError if the route has served another user than the one for whom the tab was opened. */
  #checkUser({ channel }: ChatState): void {
    const { status } = this.bus
    if (status.type === 'waiting' && status.isOtherUser) {
      // Even the first load may have been that of the other user.
      this.#channel = undefined
      throw createOtherUserError()
    }
    this.#channel ??= channel
    if (channel !== this.#channel) throw createOtherUserError()
  }

  #onLoaded(state: ChatState): void {
    this.state = state
    this.#latest = state
    this.#retryMs = reloadLimits.retryMs.first
    if (this.#isActive) {
      this.#subscribe(state.channel)
      const mustPoll = findRunningTurn(state.messages) !== undefined && this.#timer === undefined
      if (mustPoll) this.#scheduleReload(reloadLimits.pollMs)
    }
    this.listener.onLoaded()
  }

  #onLoadFailed(error: Error): void {
    const status = error instanceof ChatError ? error.status : undefined
    if (status !== undefined && isFinalStatus(status)) {
      this.state = undefined
      this.#latest = undefined
      this.listener.onRefused(error)
      // The user may sign in again in another tab.
      if (status === 401) this.#scheduleReload(reloadLimits.retryMs.max)
      return
    }
    // The random factor spreads out the tabs that have failed together.
    this.#scheduleReload(this.#retryMs * (0.5 + Math.random() / 2))
    this.#retryMs = Math.min(2 * this.#retryMs, reloadLimits.retryMs.max)
    // A tab that shows the chat hides a short outage, as during a deployment.
    if (!this.#latest || this.#retryMs === reloadLimits.retryMs.max) this.listener.onFailing(error)
  }

  #scheduleReload(delayMs: number): void {
    this.#clearTimer()
    if (!this.#isActive) return
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      this.reloadSoon()
    }, delayMs)
  }

  #clearTimer(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #subscribe(channel: string): void {
    if (this.#notices?.channel === channel) return
    this.#unsubscribe()
    try {
      const subscription = this.bus.subscribe<Notice>(channel, (event) => this.#onEvent(event), {
        onStatus: (status) => this.#onStatus(status),
        onError: () => {},
      })
      this.#notices = { channel, subscription }
    } catch (error) {
      // A closed client throws. Loading the chat again would not help, so this must not count as a failed load.
      this.listener.onRefused(error as Error)
    }
  }

  #unsubscribe(): void {
    void this.#notices?.subscription.close()
    this.#notices = undefined
  }

  #onEvent(event: BusEvent<Notice>): void {
    const notice = event.type === 'gap' ? undefined : event.message
    if (notice?.type === 'not_saved') this.listener.onNotSaved(notice.turn)

    // A heartbeat needs no load, but must not postpone the repetition of a failed one.
    const isSignOfProducer = notice?.type === 'heartbeat' || notice?.type === 'began'
    const hasFailed = this.#retryMs > reloadLimits.retryMs.first
    this.#scheduleReload(reloadLimits.quietMs)
    if (!isSignOfProducer || hasFailed) this.reloadSoon()
  }

  #onStatus(status: SubscriptionStatus): void {
    if (status.type === 'ended' && status.error) {
      // The next load subscribes again.
      this.#notices = undefined
      this.listener.onRefused(status.error)
    }
    if (status.type === 'waiting' && status.isOtherUser) this.#onLoadFailed(createOtherUserError())
    if (status.type !== 'connected') return
    // Notices that were published before this connection may have expired, which causes no gap.
    this.#scheduleReload(reloadLimits.quietMs)
    this.reloadSoon()
  }
}
