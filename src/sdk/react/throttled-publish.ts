// `useThrottledPublish`, which publishes values of which only the newest matters, such as the position of a cursor.
import { RefusedError } from 'carillon/client'
import { useMemo } from 'react'
import { checkOptions } from '../client/core/options.js'
import type { AnyChannels, Bus } from '../client/public.js'
import type { ChannelName, Channels } from './channels.js'
import { useProvided } from './context.js'
import { useDisposal } from './disposal.js'
import { checkPositive } from './source.js'

export interface ThrottledPublishOptions {
  /** The least time between two messages, in milliseconds. Default: 100. */
  readonly intervalMs?: number | undefined
  /** The time to live of each message, and how long its publish is retried, in milliseconds. Default: 5 s. */
  readonly ttlMs?: number | undefined
}

/**
 * Returns a function that publishes ephemeral messages, and may be called for every mouse move or keystroke. The first
 * message is sent immediately. Of those that follow within the interval, only the newest is sent. A message that cannot
 * be sent in time is dropped. A refusal goes to the provider's `onError`, and pauses the sending for five seconds. With
 * null, the function does nothing.
 *
 * @example
 * ```tsx
 * import { useThrottledPublish } from 'carillon/react'
 *
 * export function Board() {
 *   const move = useThrottledPublish('board:1:cursors')
 *   return <div style={{ height: 400 }} onPointerMove={({ pageX, pageY }) => move({ x: pageX, y: pageY })} />
 * }
 * ```
 */
export const useThrottledPublish = <Name extends ChannelName>(
  channel: Name | null | undefined,
  options: ThrottledPublishOptions = {},
): ((message: AnyChannels extends Channels ? object : Channels[Name]) => void) => {
  const { bus, report, isSignedOut } = useProvided()
  checkOptions('useThrottledPublish', options, ['intervalMs', 'ttlMs'])
  checkPositive('ttlMs', options.ttlMs)
  const { intervalMs = 100, ttlMs = 5000 } = options

  // The user's last token may outlast the session, but whoever uses the page now must not publish with it.
  const target = isSignedOut ? undefined : channel
  const throttle = useMemo(
    () => new Throttle(bus, target, { intervalMs, ttlMs, report }),
    [bus, target, intervalMs, ttlMs, report],
  )
  useDisposal(throttle)
  return throttle.publish
}

interface ThrottleOptions {
  readonly intervalMs: number
  readonly ttlMs: number
  readonly report: (error: RefusedError) => void
}

/** The pause after a refused message. Each one makes the client ask the application's backend for a newer token. */
export const refusedPauseMs = 5000

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** Has at most one publish in progress, so that old positions do not pile up on a slow link or during an outage. */
export class Throttle {
  #newest: object | undefined
  #isSending = false
  #isStopped = false
  /** True from a refusal until its pause has ended. A refusal may arrive after its publish has resolved. */
  #isRefused = false
  /** For how long messages have been sent since the last refusal. */
  #acceptedMs = Number.POSITIVE_INFINITY

  constructor(
    private readonly bus: Bus,
    private readonly channel: string | null | undefined,
    private readonly options: ThrottleOptions,
  ) {}

  readonly publish = (message: object): void => {
    this.#newest = message
    if (this.channel && !this.#isSending) void this.#sendAll(this.channel)
  }

  close(): void {
    this.#isStopped = true
  }

  async #sendAll(channel: string): Promise<void> {
    this.#isSending = true
    while (this.#newest && !this.#isStopped) {
      if (this.#isRefused) {
        await pause(refusedPauseMs)
        this.#isRefused = false
        continue
      }
      const message = this.#newest
      this.#newest = undefined
      const interval = pause(this.options.intervalMs)
      await this.#send(channel, message)
      await interval
      if (!this.#isRefused) this.#acceptedMs += this.options.intervalMs
    }
    this.#isSending = false
  }

  async #send(channel: string, message: object): Promise<void> {
    const { ttlMs } = this.options
    const onError = (error: unknown): void => this.#onError(error)
    await this.bus.publish(channel, message, { ephemeral: true, ttlMs, timeoutMs: ttlMs, onError }).catch(onError)
  }

  /** Reports only the first refusal in a row, because a missing permission would refuse every message. */
  #onError(error: unknown): void {
    if (!(error instanceof RefusedError)) return
    // A refusal can take as long as its publish is retried.
    if (this.#acceptedMs > this.options.ttlMs) this.options.report(error)
    this.#acceptedMs = 0
    this.#isRefused = true
  }
}
