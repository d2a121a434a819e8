// `useSubscription`, which turns a subscription into a list of messages, or passes its events to a handler.
import { useMemo } from 'react'
import { checkOptions } from '../client/core/options.js'
import type { CarillonError, Gap, Handler, Message, SubscribeOptions } from '../client/public.js'
import type { MessageOf, Target } from './channels.js'
import { useProvided } from './context.js'
import type { ListOptions } from './message-list.js'
import { parseTarget } from './names.js'
import { checkPositive, type HookStatus, useSource } from './source.js'
import { Progress, SubscriptionSource } from './subscription-source.js'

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

const noMessages: readonly Message[] = []

const knownOptions = ['from', 'limit', 'latestBy', 'maxAgeMs', 'onStatus']

/**
 * Subscribes while the component is mounted, and returns the messages. `target` is a channel, a list of channels,
 * `{ channels, patterns }`, or null for no subscription. Hooks with the same target share one subscription. Arguments
 * are compared by value, so they need no `useMemo`. Throws TypeError for an invalid target or option.
 *
 * When the target or an option changes:
 * - Channels that stay keep their messages, and resume without a loss or a repetition. Only ephemeral messages can be
 *   lost meanwhile.
 * - The messages of removed channels disappear in the same rendering.
 * - Added channels start at `from`. Their replay follows the messages that the hook already has. A message that was also
 *   published to a channel that stays is listed once. With `latestBy: 'sender'`, the replay replaces only older messages.
 * - A pattern stays if the new one covers it or is covered by it, as with `doc:*` and `doc:1:*`. One that only overlaps
 *   the old pattern starts at `from`.
 * - A new `from`, other than `now`, starts all channels again at that position, with an empty list.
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
 * unless the handler sets state. If the handler returns a promise, its next event waits for that promise, while other
 * hooks continue. Its errors go to the provider's `onError`.
 *
 * With a `from` such as `last:50`, the replay of an added or regained channel can repeat a message that the handler has
 * received. Compare `id` if that matters. A slow handler also finishes the messages that had arrived before the user
 * lost their channel.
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
  const provided = useProvided()
  const hasHandler = typeof first === 'function'
  const handler = hasHandler ? (first as Handler) : undefined
  const options = (hasHandler ? second : first) ?? second ?? {}

  checkOptions('useSubscription', options, knownOptions)
  checkPositive('limit', options.limit)
  if (![undefined, 'channel', 'sender'].includes(options.latestBy))
    throw new TypeError("latestBy must be 'channel' or 'sender'")
  const names = parseTarget(target)

  // Keep the hook's cursor and messages when the provider creates a new client for the same user and tenant.
  // biome-ignore lint/correctness/useExhaustiveDependencies: another client of the application must start anew
  const progress = useMemo(() => new Progress(), [provided.givenBus])
  const identity = JSON.stringify([names, options, hasHandler])
  // biome-ignore lint/correctness/useExhaustiveDependencies: `identity` compares the arguments by value
  const source = useMemo(
    () => new SubscriptionSource(provided, { names, options, hasHandler }, progress),
    [provided.bus, identity, progress],
  )
  const state = useSource(source, { handler, onStatus: options.onStatus })
  // The source keeps its list and its cursor, so the same user misses nothing after signing in again.
  return provided.isSignedOut ? { ...state, messages: noMessages } : state
}
