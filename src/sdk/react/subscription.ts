// `useSubscription`, which turns a subscription into a list of messages, or passes its events to a handler.
import { useMemo } from 'react'
import { covers } from '../client/core/claims.js'
import { checkOptions } from '../client/core/options.js'
import type {
  Bus,
  BusEvent,
  CarillonError,
  Gap,
  Handler,
  Message,
  RefusedError,
  SubscribeOptions,
  Subscription,
} from '../client/public.js'
import type { MessageOf, Target } from './channels.js'
import { useProvided } from './context.js'
import { type ListOptions, MessageList } from './message-list.js'
import { checkPositive, type HookStatus, isAccessLost, Source, useSource } from './source.js'

export interface UseSubscriptionOptions extends ListOptions, Pick<SubscribeOptions, 'from' | 'onStatus'> {}

export interface SubscriptionResult<Messages = Message> extends HookStatus {
  /** The messages so far, oldest first. Each has an `id`, which can be its key in a list. */
  readonly messages: readonly Messages[]
  /** The latest gap, if the subscription has ever missed messages. */
  readonly gap: Gap | undefined
  /** True until the subscription is established and has replayed the messages that `from` asks for. */
  readonly isLoading: boolean
  /**
   * Why the subscription has ended, such as a missing permission or a ban. A lost connection is no error. If the user has
   * lost access, `messages` is empty. If the user has lost only the channels in `error.channels`, the hook drops their
   * messages, and continues with the others.
   */
  readonly error: CarillonError | undefined
}

interface Callbacks extends Pick<SubscribeOptions, 'onStatus'> {
  readonly handler: Handler | undefined
}

const knownOptions = ['from', 'limit', 'latestBy', 'maxAgeMs', 'onStatus']

/** The longest delay that `setTimeout` supports, about 24 days. */
const maxTimerMs = 2 ** 31 - 1

/**
 * Subscribes while the component is mounted, and returns the messages. `target` is a channel, a list of channels,
 * `{ channels, patterns }`, or null for no subscription. A change of the target or of an option starts again with an
 * empty list. Arguments are compared by value, so they need no `useMemo`. Throws TypeError for invalid options.
 *
 * @example
 * ```tsx
 * import { useSubscription } from 'carillon/react'
 *
 * export function Messages() {
 *   const { messages, gap, error } = useSubscription('chat:lobby', { from: 'last:50' })
 *   if (error) return <p role="alert">{error.message}</p>
 *   return (
 *     <>
 *       {gap && <em>Some messages are missing.</em>}
 *       <ol>{messages.map(({ id, message }) => <li key={id}>{message.text}</li>)}</ol>
 *     </>
 *   )
 * }
 * ```
 */
export function useSubscription<const Given extends Target>(
  target: Given,
  options?: UseSubscriptionOptions,
): SubscriptionResult<MessageOf<Given>>
/**
 * Passes each message and gap to the handler of the latest rendering, and keeps no list. So a message renders nothing
 * unless the handler sets state.
 *
 * @example
 * ```ts
 * import { useSubscription } from 'carillon/react'
 *
 * export function useToasts(showToast: (text: string) => void) {
 *   useSubscription('news', (event) => {
 *     if (event.type === 'message') showToast(event.message.text)
 *   })
 * }
 * ```
 */
export function useSubscription<const Given extends Target>(
  target: Given,
  handler: Handler<MessageOf<Given> | Gap>,
  options?: Omit<UseSubscriptionOptions, keyof ListOptions>,
): Omit<SubscriptionResult, 'messages'>
export function useSubscription(
  target: Target,
  first?: Handler<never> | UseSubscriptionOptions,
  second?: UseSubscriptionOptions,
): SubscriptionResult {
  const { bus } = useProvided()
  const hasHandler = typeof first === 'function'
  const handler = hasHandler ? (first as Handler) : undefined
  const options = (hasHandler ? second : first) ?? second ?? {}

  const identity = JSON.stringify([target, options, hasHandler])
  // biome-ignore lint/correctness/useExhaustiveDependencies: `identity` compares the arguments by value
  const source = useMemo(() => new SubscriptionSource(bus, nullIfEmpty(target), options, hasHandler), [bus, identity])
  return useSource(source, { handler, onStatus: options.onStatus })
}

/**
 * Returns null for a target that has only empty lists, as for a user without rooms. A node would refuse that target.
 */
const nullIfEmpty = (target: Target): Target => {
  if (!target || typeof target !== 'object') return target
  const lists: unknown[] = Array.isArray(target) ? [target] : Object.values(target)
  const isEmpty = lists.every((list = []) => Array.isArray(list) && list.length === 0)
  return isEmpty ? null : target
}

export class SubscriptionSource extends Source<SubscriptionResult, Callbacks> {
  readonly #list: MessageList
  #subscription: Subscription | undefined
  #isRenderQueued = false
  #expiry: ReturnType<typeof setTimeout> | undefined

  constructor(
    bus: Bus,
    target: Target,
    private readonly options: UseSubscriptionOptions,
    private readonly hasHandler: boolean,
  ) {
    super(bus, { messages: [], gap: undefined, isLoading: Boolean(target), error: undefined }, target)
    checkOptions('useSubscription', options, knownOptions)
    checkPositive('limit', options.limit)
    if (![undefined, 'channel', 'sender'].includes(options.latestBy))
      throw new TypeError("latestBy must be 'channel' or 'sender'")
    this.#list = new MessageList(options)
  }

  /** A source that is opened again resumes from its cursor, so it neither misses nor repeats a message. */
  protected subscribe(signal: AbortSignal): void {
    const previous = this.#subscription
    if (!previous) this.set({ isLoading: Boolean(this.target) })
    this.#subscribeFrom(previous?.cursor ?? this.options.from, signal)

    signal.addEventListener('abort', () => clearTimeout(this.#expiry))
    if (previous) this.#renderSoon(signal)
  }

  protected end(error: CarillonError): void {
    this.set({ error, isLoading: false })
    if (!isAccessLost(error) || this.hasHandler) return
    // Without its cursor, a retry fills the list anew.
    this.#subscription = undefined
    this.#list.clear()
    this.set({ messages: [], gap: undefined })
  }

  protected override dropRemoved(error: RefusedError): void {
    this.#list.dropChannels((channel) => covers(error.channels, channel))
    this.set({ error, messages: this.#list.toArray() })
  }

  #subscribeFrom(from: string | undefined, signal: AbortSignal): void {
    if (!this.target) return
    const subscription: Subscription = this.bus.subscribe(this.target, (event) => this.#onEvent(event, signal), {
      from,
      signal,
      onCaughtUp: () => queueMicrotask(() => this.set({ isLoading: false })),
      onRemoved: (error) => this.onRemoved(error),
      onStatus: (status) => {
        if (subscription !== this.#subscription || signal.aborted) return undefined
        this.onStatus(status, signal)
        // The source may have replaced an ended subscription by one for its other channels.
        return signal.aborted ? undefined : this.callbacks?.onStatus?.(status)
      },
    })
    this.#subscription = subscription
  }

  #onEvent(event: BusEvent, signal: AbortSignal): unknown {
    if (event.type === 'gap') this.set({ gap: event })
    if (this.hasHandler) return this.callbacks?.handler?.(event)

    if (event.type === 'message') this.#list.add(event, performance.now())
    else if (this.options.latestBy) this.#startOver(signal)
    this.#renderSoon(signal)
    return undefined
  }

  /**
   * After a gap, each latest value may be stale. A new subscription from `last` fetches the values that still exist.
   */
  #startOver(signal: AbortSignal): void {
    const { from } = this.options
    const hadValues = this.#list.toArray().length > 0
    this.#list.clear()
    if (!hadValues || from !== 'last') return
    void this.#subscription?.close()
    this.#subscribeFrom(from, signal)
  }

  /** Copies the list once for all messages that arrive together, because a replay may have thousands. */
  #renderSoon(signal: AbortSignal): void {
    if (this.#isRenderQueued) return
    this.#isRenderQueued = true
    queueMicrotask(() => {
      this.#isRenderQueued = false
      const nowMs = performance.now()
      this.#list.expire(nowMs)
      this.set({ messages: this.#list.toArray() })

      clearTimeout(this.#expiry)
      const delayMs = this.#list.expiresAt - nowMs
      if (delayMs > maxTimerMs || signal.aborted) return
      this.#expiry = setTimeout(() => this.#renderSoon(signal), Math.ceil(delayMs))
    })
  }
}
