// `MessageList`: the messages that `useSubscription` shows. It has no clock, and is given the time in milliseconds.
import type { Message } from '../client/public.js'
import { listChannels, mergeChannels, splitByChannel } from './names.js'

export interface ListOptions {
  /**
   * How many messages the list holds. Beyond that, it drops the oldest, ephemeral ones first. Default: 1,000, or no limit
   * with `latestBy`, where each message is a current value.
   */
  readonly limit?: number | undefined
  /**
   * Keeps only the newest message of each `channel`, as for metrics, or of each `sender`, as for cursors. A message
   * takes the place of the one that it replaces. Messages have a sender if the publisher's token has `"sender": true`.
   * With `channel`, a message to several channels is listed once for each, so use `channel` as the key of a row.
   *
   * After a gap, any value could be stale. With `from: 'last'`, the hook therefore discards the values, and fetches the
   * current ones.
   */
  readonly latestBy?: 'channel' | 'sender' | undefined
  /**
   * Drops a message this many milliseconds after it has arrived. By default, an ordinary message stays, and an ephemeral
   * one is dropped when it expires.
   */
  readonly maxAgeMs?: number | undefined
}

const defaultLimit = 1000

export class MessageList {
  /** The messages by their key, in the order in which they are shown. */
  readonly #messages = new Map<unknown, Message>()
  /** The time at which each key's message has arrived, oldest first. */
  readonly #arrivals = new Map<unknown, number>()
  /** When each key's ephemeral message expires. These messages are dropped first if the list is full. */
  readonly #expiries = new Map<unknown, number>()

  constructor(private readonly options: ListOptions) {}

  /** When the next message expires. Infinity if none does. */
  get expiresAt(): number {
    const { maxAgeMs } = this.options
    const [oldestMs = Number.POSITIVE_INFINITY] = this.#arrivals.values()
    if (maxAgeMs !== undefined) return oldestMs + maxAgeMs
    return [...this.#expiries.values()].reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY)
  }

  toArray(): readonly Message[] {
    return [...this.#messages.values()]
  }

  add(message: Message, nowMs: number): void {
    for (const entry of this.#toEntries(message)) this.#put(entry, nowMs)
  }

  #toEntries(message: Message): readonly Message[] {
    return this.options.latestBy === 'channel' ? splitByChannel(message) : [message]
  }

  #put(message: Message, nowMs: number): void {
    const { latestBy, limit = latestBy ? Number.POSITIVE_INFINITY : defaultLimit } = this.options
    const key = this.#getKey(message)
    const previous = this.#messages.get(key)
    // The replay of an added channel repeats a message that was also published to a channel that stays. The entry must
    // keep both names, or it would leave the list together with the added channel.
    const isRepeated = previous?.id === message.id && !previous.ephemeral && !message.ephemeral
    if (isRepeated) {
      const added = listChannels(message).filter((channel) => !listChannels(previous).includes(channel))
      this.#messages.set(key, mergeChannels(previous, message))
      this.#moveAhead(this.#findOlder(key, added), key)
      return
    }

    this.#messages.set(key, message)
    this.#arrivals.delete(key)
    this.#arrivals.set(key, nowMs)
    if (message.ephemeral) this.#expiries.set(key, nowMs + (message.ttlMs ?? Number.POSITIVE_INFINITY))
    else this.#expiries.delete(key)
    if (this.#messages.size > limit) this.#dropOldest(this.#expiries.size > 0 ? this.#expiries : this.#arrivals)
  }

  /**
   * Returns the keys of the messages that have arrived after the entry `key`, although they are older. The replay of the
   * `added` channels has delivered them before it repeated that entry.
   */
  #findOlder(key: unknown, added: readonly string[]): ReadonlySet<unknown> {
    const keys = [...this.#arrivals.keys()]
    const channels = new Set(added)
    const older = new Set<unknown>()
    for (const later of keys.slice(keys.indexOf(key) + 1).reverse()) {
      const laterChannels = listChannels(this.#messages.get(later) as Message)
      if (!laterChannels.some((channel) => channels.has(channel))) continue
      older.add(later)
      // This message may have further channels. The messages before it on those must move as well, to stay before it.
      for (const channel of laterChannels) channels.add(channel)
    }
    return older
  }

  /** Moves the `older` entries ahead of the entry `key`, so that each channel's messages stay in their order. */
  #moveAhead(older: ReadonlySet<unknown>, key: unknown): void {
    if (older.size === 0) return
    const arrivalMs = this.#arrivals.get(key) as number
    for (const each of older) this.#arrivals.set(each, arrivalMs)

    for (const map of [this.#messages, this.#arrivals] as Map<unknown, unknown>[]) {
      const entries = [...map]
      const rest = entries.slice(entries.findIndex(([each]) => each === key)).filter(([each]) => !older.has(each))
      for (const [each] of rest) map.delete(each)
      for (const [each, value] of rest) map.set(each, value)
    }
  }

  expire(nowMs: number): void {
    if (this.options.maxAgeMs === undefined) {
      for (const [key, expiresMs] of this.#expiries) if (expiresMs <= nowMs) this.#drop(key)
    } else while (this.expiresAt <= nowMs) this.#dropOldest(this.#arrivals)
  }

  /** Returns a list with other options, and without the messages for which `narrow` returns undefined. */
  copy(options: ListOptions, narrow: (message: Message) => Message | undefined): MessageList {
    const list = new MessageList(options)
    const narrowed = new Map([...this.#messages].map(([key, message]) => [key, narrow(message)]))
    // Add the messages in the order of their arrival, on which expiry and the limit depend.
    for (const [key, arrivalMs] of this.#arrivals) {
      const message = narrowed.get(key)
      if (message) list.add(message, arrivalMs)
    }
    // Then restore the order in which they were shown. Otherwise the rows of a dashboard would change places.
    const shown = [...narrowed.values()].flatMap((message) => (message ? list.#toEntries(message) : []))
    for (const entry of shown) list.#moveToEnd(entry)
    return list
  }

  clear(): void {
    this.#messages.clear()
    this.#arrivals.clear()
    this.#expiries.clear()
  }

  #getKey(message: Message): unknown {
    const { latestBy = 'id' } = this.options
    // An ephemeral message repeats the id of an earlier message, which it must not replace.
    return latestBy === 'id' && message.ephemeral ? message : message[latestBy]
  }

  /** Shows an entry last, if the list holds it. The payload identifies it, because splitting and merging copy the rest. */
  #moveToEnd(entry: Message): void {
    const key = this.#getKey(entry)
    const held = this.#messages.get(key)
    if (held?.message !== entry.message) return
    this.#messages.delete(key)
    this.#messages.set(key, held)
  }

  #dropOldest(among: { keys(): Iterable<unknown> }): void {
    const [key] = among.keys()
    this.#drop(key)
  }

  #drop(key: unknown): void {
    this.#expiries.delete(key)
    this.#messages.delete(key)
    this.#arrivals.delete(key)
  }
}
