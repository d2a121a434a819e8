// `SubscriptionSource`, the state behind `useSubscription`, and the `Progress` that one source passes on to the next.
import { CarillonError } from 'carillon/client'
import { getErrorMessage } from '../../shared/error-message.js'
import { identifySender, senderLimits } from '../client/core/senders.js'
import { setNewest } from '../client/core/set-newest.js'
import { maxTimerMs } from '../client/portable.js'
import type { BusEvent, Gap, Handler, Message, RefusedError, SubscribeOptions } from '../client/public.js'
import type { Shared } from './context.js'
import type { Membership } from './feeds.js'
import { HandlerQueue, type QueuedEvent } from './handler-queue.js'
import { type Position, toSenderId } from './handover.js'
import { type ListOptions, MessageList } from './message-list.js'
import { createMatcher, intersect, type Names, narrowMessage } from './names.js'
import { type HookStatus, isAccessLost, Source } from './source.js'

interface State extends HookStatus {
  readonly messages: readonly Message[]
  readonly gap: Gap | undefined
  readonly isLoading: boolean
  readonly error: CarillonError | undefined
}

interface Callbacks extends Pick<SubscribeOptions, 'onStatus'> {
  readonly handler: Handler | undefined
}

/** The hook's arguments. A source never changes them. */
interface Arguments {
  readonly names: Names | undefined
  readonly options: ListOptions & Pick<SubscribeOptions, 'from'>
  readonly hasHandler: boolean
}

/**
 * What a hook has received. It lasts as long as the component, so that channels which stay in the target resume where
 * they were. Only the open source changes it.
 */
export class Progress {
  /** The target and the start position of the source that was opened last. */
  names: Names | undefined
  from = 'now'
  /** Where to resume. It is updated when the source leaves its feed. */
  position: Position | undefined
  list = new MessageList({})
  queue = new HandlerQueue()
  gap: Gap | undefined
  /** Identifies the newest ephemeral message of each sender, because a subscription that resumes gets it again. */
  readonly newest = new Map<string, Pick<Message, 'channel' | 'sequence'>>()

  /** Records an ephemeral message, and returns true, unless the hook has received it or a later one. */
  tryAdvance(message: Message): boolean {
    const { channel, sequence = 0 } = message
    const key = identifySender(message)
    if (sequence <= (this.newest.get(key)?.sequence ?? -1)) return false
    setNewest(this.newest, key, { channel, sequence }, senderLimits.maxCount)
    return true
  }

  /** Returns the channels that continue with these arguments. A new start position is a request to start there. */
  findKept({ names, options: { from = 'now' } }: Arguments): Names | undefined {
    const isSeek = from !== 'now' && from !== this.from
    return names && this.names && !isSeek ? intersect(this.names, names) : undefined
  }

  /** Returns a new list for these arguments, with the messages of the channels that continue. */
  copyList(args: Arguments): MessageList {
    const kept = this.findKept(args)
    if (!kept || args.hasHandler) return new MessageList(args.options)
    return this.list.copy(args.options, createNarrower(kept))
  }

  /** Drops everything of the channels that do not continue. */
  adopt(args: Arguments): void {
    const kept = this.findKept(args)
    const resumed = kept && this.position && intersect(this.position.names, kept)
    this.position = resumed && this.position && { names: resumed, cursor: this.position.cursor }
    this.list = this.copyList(args)
    if (kept && args.hasHandler) this.queue.retain(createNarrower(kept))
    else this.queue = new HandlerQueue()
    if (!kept) this.gap = undefined
    const isKept = kept && createMatcher(kept)
    for (const [key, { channel }] of this.newest) if (!isKept?.(channel)) this.newest.delete(key)
    this.names = args.names
    this.from = args.options.from ?? 'now'
  }
}

const createNarrower = (names: Names): ((message: Message) => Message | undefined) => {
  const matches = createMatcher(names)
  return (message) => narrowMessage(message, matches)
}

export class SubscriptionSource extends Source<State, Callbacks> {
  /** Undefined while the source is closed, or waits for a slow handler. */
  #membership: Membership | undefined
  #wasOpened = false
  #hasLostChannels = false
  #isRenderQueued = false
  #expiry: ReturnType<typeof setTimeout> | undefined

  constructor(
    shared: Shared,
    private readonly args: Arguments,
    private readonly progress: Progress,
  ) {
    const messages = progress.copyList(args).toArray()
    const gap = progress.findKept(args) && progress.gap
    super(shared, { messages, gap, isLoading: Boolean(args.names), error: undefined }, args.names)
  }

  /** Resumes from the hook's position, so it neither misses nor repeats a message. */
  protected subscribe(signal: AbortSignal): void {
    const { progress, target } = this
    if (!this.#wasOpened) progress.adopt(this.args)
    this.#wasOpened = true
    this.set({ gap: progress.gap })
    if (progress.position) this.wasServed = true
    else this.set({ isLoading: Boolean(target) })
    // A channel that the user has regained starts at the hook's cursor, which includes messages that follow the grant.
    if (this.#hasLostChannels && progress.from === 'now' && progress.position && target)
      progress.position = { ...progress.position, names: target }

    signal.addEventListener('abort', () => {
      clearTimeout(this.#expiry)
      this.#leave()
    })
    this.#join(signal)
    if (!this.args.hasHandler) this.#renderSoon(signal)
    progress.queue.attach({
      isReady: () => !signal.aborted && this.callbacks !== undefined,
      handle: (event) => this.#handle(event),
      onEmpty: () => this.#resume(signal),
    })
  }

  protected end(error: CarillonError): void {
    this.set({ error, isLoading: false })
    if (!isAccessLost(error) || this.args.hasHandler) return
    // Without its position, a retry fills the list anew.
    this.#forget()
    this.progress.gap = undefined
    this.set({ messages: [], gap: undefined })
  }

  protected override dropRemoved(error: RefusedError, rest: Names): void {
    const { progress } = this
    this.#hasLostChannels = true
    progress.list = progress.list.copy(this.args.options, createNarrower(rest))
    this.set({ error, messages: progress.list.toArray() })
  }

  #join(signal: AbortSignal): void {
    const { target, progress } = this
    if (!target) return
    const { from, position: saved, queue } = progress
    // After a refusal, the target has fewer channels than the position.
    const resumed = saved && intersect(saved.names, target)
    const position = resumed && { names: resumed, cursor: saved.cursor }
    const latestIds = this.args.options.latestBy === 'sender' ? progress.list.toArray().map(toSenderId) : undefined

    this.#membership = this.shared.feeds.join(
      { names: target, from, position, latestIds },
      {
        onEvent: (event) => this.#onEvent(event, signal),
        onRemoved: (error, rest) => this.onRemoved(error, rest),
        onCaughtUp: () => {
          if (this.args.hasHandler) queue.add({ type: 'caught_up' })
          else queueMicrotask(() => this.set({ isLoading: false }))
        },
        onStatus: (status) => {
          this.onStatus(status, signal)
          // The source may have replaced an ended subscription by one for its other channels.
          if (!signal.aborted) void this.#call('onStatus', () => this.callbacks?.onStatus?.(status))
        },
      },
    )
  }

  #leave(): void {
    if (!this.#membership) return
    this.progress.position = this.#membership.position
    this.#membership.leave()
    this.#membership = undefined
  }

  /** Leaves the feed, and drops the list and the position. */
  #forget(): void {
    this.#leave()
    this.progress.position = undefined
    this.progress.list.clear()
    this.progress.newest.clear()
  }

  #onEvent(event: BusEvent, signal: AbortSignal): void {
    const { progress } = this
    if (event.type === 'message' && event.ephemeral && !progress.tryAdvance(event)) return
    if (event.type === 'gap') {
      progress.gap = event
      this.set({ gap: event })
    }
    if (this.args.hasHandler) {
      progress.queue.add(event)
      if (progress.queue.isFull) queueMicrotask(() => this.#pause(signal))
      return
    }

    if (event.type === 'message') progress.list.add(event, performance.now())
    else if (this.args.options.latestBy) this.#startOver(signal)
    this.#renderSoon(signal)
  }

  /** Leaves the feed if the handler cannot keep up. The nodes retain the messages meanwhile, or report a gap. */
  #pause(signal: AbortSignal): void {
    const hasEnded = this.#membership?.status?.type === 'ended'
    if (!signal.aborted && !hasEnded && this.progress.queue.isFull) this.#leave()
  }

  #resume(signal: AbortSignal): void {
    if (signal.aborted || this.#membership) return
    if (this.shared.bus.status.type === 'closed') this.onStatus({ type: 'ended' }, signal)
    else this.#join(signal)
  }

  #handle(event: QueuedEvent): Promise<unknown> | undefined {
    if (event.type !== 'caught_up') return this.#call('the handler', () => this.callbacks?.handler?.(event))
    this.set({ isLoading: false })
    return undefined
  }

  /** Calls the application, and reports its errors. Returns a promise, which never rejects, if it is not done yet. */
  #call(name: string, callback: () => unknown): Promise<unknown> | undefined {
    const report = (cause: unknown): void => {
      const error = new CarillonError('handler_failed', `${name} failed: ${getErrorMessage(cause)}`, { cause })
      Promise.resolve(error).then(this.shared.report).catch(console.error)
    }
    try {
      const result = callback() as Partial<PromiseLike<unknown>> | undefined
      return result?.then ? Promise.resolve(result).catch(report) : undefined
    } catch (cause) {
      report(cause)
      return undefined
    }
  }

  /**
   * After a gap, each latest value may be stale. A new subscription from `last` fetches the values that still exist.
   */
  #startOver(signal: AbortSignal): void {
    const { list, from } = this.progress
    const hadValues = list.toArray().length > 0
    list.clear()
    if (!hadValues || from !== 'last') return
    this.#forget()
    this.#resume(signal)
  }

  /** Copies the list once for all messages that arrive together, because a replay may have thousands. */
  #renderSoon(signal: AbortSignal): void {
    if (this.#isRenderQueued) return
    this.#isRenderQueued = true
    queueMicrotask(() => {
      this.#isRenderQueued = false
      const { list } = this.progress
      const nowMs = performance.now()
      list.expire(nowMs)
      const messages = list.toArray()
      if (messages.length + this.state.messages.length > 0) this.set({ messages })

      clearTimeout(this.#expiry)
      const delayMs = list.expiresAt - nowMs
      if (delayMs > maxTimerMs || signal.aborted) return
      this.#expiry = setTimeout(() => this.#renderSoon(signal), Math.ceil(delayMs))
    })
  }
}
