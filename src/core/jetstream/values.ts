// Saves the last values of one tenant in a second JetStream stream, which keeps only the newest message of each
// channel. The tenant's own stream gives the values their order, but deletes them when it is full or they are old.
// `JetStreamTenant` reports each committed value here, and `JetStreamReader` restores the saved values before it skips
// any messages.
import { joinRefusals, type Refusal } from '../../shared/errors.js'
import type { PendingPublish } from '../admission.js'
import { isMarkerName } from '../channels/names.js'
import type { SavedValue, TenantEvent } from '../jetstream-messages.js'
import { splitAll } from '../log/block.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { Publish } from '../step.js'
import type { PageReader } from './page-queue.js'
import { RetransmissionTimeout } from './retransmission-timeout.js'
import type { TenantContext } from './tenant-context.js'
import { toSaved } from './tenant-log.js'

export const saveLimits = {
  /**
   * Every other node saves a value this long after reading it, in case the node that accepted the publish has crashed.
   * That is called a repair. Usually the value is saved by then, and the repair writes nothing.
   */
  repairMs: 5000,
  /** No further publishes or repairs are added to a request once it has this many values or bytes. */
  count: 256,
  bytes: 2 ** 20,
  /** The delay before a failed request is repeated. */
  retryMs: 200,
  /** The longest wait for a response, after which the request is repeated. */
  silentMs: 10_000,
}

const refuse = (reason: string): Refusal => ({ code: 'quota_exceeded', limit: 'last_values', reason })

/** A publish that is acknowledged by calling `settle`, as soon as the values of its channels are saved. */
interface Waiter {
  readonly channels: readonly string[]
  settle(refusal?: Refusal): void
}

/** The offset of each channel's value, or undefined if the value has expired. */
type Offsets = Map<string, number | undefined>

/** The request that is in flight, or that has failed and waits for its retry. */
interface SaveRequest {
  readonly ticket: number
  readonly sentMs: number
  /** No further request is sent before this time. */
  untilMs: number
  /** The publishes that the response will settle. */
  readonly publishes: readonly PendingPublish[]
  readonly offsets: Offsets
}

/** Saves values with one request at a time, so that the publishes which arrive meanwhile share the next request. */
export class ValueSaver implements PageReader {
  /** Only repairs wait for a slot, and they come after everything else. */
  readonly isAwaited = false
  readonly remainingBytes = Number.POSITIVE_INFINITY
  /** The publishes that wait for their values, oldest first. */
  readonly waiters = new Map<PendingPublish, Waiter>()
  /** The channels whose current value may not be saved or deleted yet, in the order in which their repair is due. */
  readonly unsaved = new Map<string, { readonly storedMs: number; readonly dueMs: number }>()
  /** Why the last request failed, or '' if it succeeded. */
  reason = ''
  /** The channels whose current value NATS has refused, with the reason. Repairs keep trying to save them. */
  readonly #refused = new Map<string, string>()
  readonly #timeout = new RetransmissionTimeout()
  #request: SaveRequest | undefined

  constructor(readonly tenant: TenantContext) {}

  /**
   * True if a repair is long overdue, which keeps an idle tenant open. Repairs that are not overdue need not keep it
   * open, because every other node that has the tenant open, or loads it later, makes them too.
   */
  get isBehind(): boolean {
    const [oldest] = this.unsaved.values()
    return oldest !== undefined && oldest.dueMs + saveLimits.repairMs < this.tenant.context.results.nowMs
  }

  /**
   * Notes that a channel's last value has changed and must be saved. A repair that is already scheduled keeps its time.
   */
  onCommitted(channel: string, storedMs: number): void {
    const { dueMs = this.tenant.context.results.nowMs + saveLimits.repairMs } = this.unsaved.get(channel) ?? {}
    this.unsaved.set(channel, { storedMs, dueMs })
  }

  /** Refuses a channel's first value while NATS refuses values, so that no more are delivered without being saved. */
  check({ messages }: Publish): Refusal | undefined {
    const [reason] = this.#refused.values()
    if (reason === undefined) return undefined
    const { lastValues } = this.tenant.log.store.channels
    const isNew = (message: NewMessage): boolean =>
      !isMarkerName(message.channel) &&
      !this.#valueOf(message.channel) &&
      lastValues.mark(message, 0, 0).lastValue !== undefined
    const refusals = splitAll(messages).map((each) => (isNew(each) ? refuse(reason) : undefined))
    return joinRefusals(refusals)
  }

  /** Settles a publish on these channels now, or as soon as the channels' values are saved. */
  settleWhenSaved(publish: PendingPublish, channels: readonly string[], settle: Waiter['settle']): void {
    if (channels.some((channel) => this.unsaved.has(channel))) this.waiters.set(publish, { channels, settle })
    else settle()
  }

  /** Handles the response to the current save request. Settles its publishes, or schedules a retry if it has failed. */
  onEvent(event: TenantEvent): void {
    const request = this.#request
    if (event.type !== 'saved' || event.ticket !== request?.ticket) return
    const { nowMs } = this.tenant.context.results
    this.reason = event.failure ?? ''
    request.untilMs = nowMs + saveLimits.retryMs
    if (event.failure !== undefined) return

    this.#request = undefined
    this.#timeout.observe(nowMs - request.sentMs)
    for (const [channel, offset] of request.offsets) this.#recordResult(channel, offset, event.refused?.get(channel))
    for (const publish of request.publishes) this.#settle(publish, event.refused)
  }

  /** Notes that NATS has saved the channel's value at this offset, or has refused it with `reason`. */
  #recordResult(channel: string, offset: number | undefined, reason: string | undefined): void {
    const unsaved = this.unsaved.get(channel)
    this.unsaved.delete(channel)

    // NATS may refuse a purge's marker just because the marker needs a longer age. That must not block other values.
    if (reason && !isMarkerName(channel)) this.#refused.set(channel, reason)
    else this.#refused.delete(channel)

    const hasChanged = this.#valueOf(channel)?.seq !== offset
    const needsRepair = Boolean(reason) || hasChanged
    if (unsaved && needsRepair) this.onCommitted(channel, unsaved.storedMs)
  }

  /** Settles a waiting publish. `refused` has the channels whose values NATS has refused, each with the reason. */
  #settle(publish: PendingPublish, refused: ReadonlyMap<string, string> | undefined): void {
    const waiter = this.waiters.get(publish)
    if (!waiter) return
    const refusals = waiter.channels.map((channel) => {
      const reason = refused?.get(channel)
      return reason ? refuse(`it was delivered, but ${reason}`) : undefined
    })
    waiter.settle(joinRefusals(refusals))
    this.waiters.delete(publish)
  }

  #valueOf(channel: string): Entry | undefined {
    return this.tenant.log.store.channels.findValue(this.tenant.name, channel)
  }

  onSlotFree(): void {
    this.send()
  }

  /** Sends the next request, unless one is in flight or nothing is due. */
  send(): void {
    const { name: tenant, context, shared, reader } = this.tenant
    const { nowMs } = context.results
    if (this.unsaved.size === 0 && this.waiters.size === 0) return
    if (this.#request && nowMs < this.#request.untilMs) return

    // A repair reads the saved values to compare them, and each tenant repairs all values that it has just loaded.
    const isOnlyRepair = this.waiters.size === 0
    if (isOnlyRepair) {
      const [oldest] = this.unsaved.values()
      const isDue = oldest !== undefined && oldest.dueMs <= nowMs
      if (!isDue || !shared.pages.admit(this)) return
    }

    const { values, offsets, publishes } = this.#collect(nowMs)
    const ticket = shared.nextRequestId()
    if (isOnlyRepair) shared.pages.occupy(ticket)
    if (this.#request) this.#timeout.double()
    const untilMs = nowMs + Math.min(this.#timeout.ms, saveLimits.silentMs)
    this.#request = { ticket, sentMs: nowMs, untilMs, publishes, offsets }

    // A channel without an offset no longer has a value, so NATS must delete its saved value.
    const { serverMs } = reader
    const { purges } = this.tenant.log.store.channels
    const expired = [...offsets.keys()].filter((channel) => offsets.get(channel) === undefined)
    const purgedBefore = expired.map((channel) => purges.findCovering(tenant, channel, 0)?.time ?? 0)
    const request = { type: 'save', tenant, ticket, values, expired, purgedBefore, serverMs } as const
    context.results.emit({ type: 'log', request })
  }

  /**
   * Chooses the content of the next request: first the values of waiting publishes, and then the repairs that are due.
   */
  #collect(nowMs: number): { values: SavedValue[]; offsets: Offsets; publishes: PendingPublish[] } {
    const values: SavedValue[] = []
    const offsets: Offsets = new Map()
    const publishes: PendingPublish[] = []
    let bytes = 0
    const isFull = (share: number): boolean =>
      offsets.size >= share * saveLimits.count || bytes >= share * saveLimits.bytes
    const add = (channel: string): void => {
      const entry = this.#valueOf(channel)
      const unsaved = this.unsaved.get(channel)
      if (!unsaved || offsets.has(channel)) return
      offsets.set(channel, entry?.seq)
      if (entry) values.push(toSaved(entry, unsaved.storedMs))
      bytes += entry?.payloadBytes ?? 0
    }

    for (const [publish, { channels }] of this.waiters) {
      // Leave half of the request to repairs, so that steady publishing cannot postpone them.
      if (isFull(1 / 2)) break
      publishes.push(publish)
      for (const channel of channels) add(channel)
    }
    for (const [channel, { dueMs }] of this.unsaved) {
      if (isFull(1) || dueMs > nowMs) break
      add(channel)
    }
    return { values, offsets, publishes }
  }
}
