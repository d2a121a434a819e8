// The types of occupancy, and the watcher that `Client.watchChannels` and `Client.watchUsers` return. A node sends the
// present names, not events. The watcher derives the events from the names that it knew, and so cannot miss a change.
import type { CarillonError } from './core/errors.js'
import { deferred, type Owner, type SubscribeOptions } from './subscription.js'

/** The names to look up: at most 1,000 in total. */
export interface OccupancyQuery {
  readonly channels?: readonly string[] | undefined
  /** The `sub` claims of the users' tokens. */
  readonly users?: readonly (string | number)[] | undefined
}

/** The result of `Client.occupancy`. `unknown` replaces 0 and `offline` shortly after a node has failed. */
export interface Occupancy {
  /** The number of subscribers of each channel, without those of patterns. */
  readonly channels: { readonly [channel: string]: number | 'unknown' }
  readonly users: { readonly [user: string]: 'online' | 'offline' | 'unknown' }
}

/** A channel has gained its first subscriber, or has had none for the grace period. */
export interface ChannelEvent {
  readonly type: 'occupied' | 'vacated'
  readonly channel: string
}

/** A user has opened a first connection, or has had none for the grace period. */
export interface UserEvent {
  readonly type: 'online' | 'offline'
  readonly user: string
}

export type WatchOptions = Pick<SubscribeOptions, 'signal' | 'onError'>

/** A running watch of occupancy. It survives node failures and token renewals. */
export interface Watcher {
  /** Resolves when the handler has received the present state, or the watcher is closed. Rejects like `done`. */
  readonly ready: Promise<void>
  /**
   * Resolves when the watcher is closed. Rejects with `RefusedError` if it is forbidden, or its names are not tracked.
   */
  readonly done: Promise<void>
  /** Stops the watcher. The handler is not called again. */
  close(): Promise<void>
}

/** A response of `/occupancy/watch`. */
interface WatchPage {
  readonly buckets: readonly { readonly id: number; readonly active: string[]; readonly pending: string[] }[]
  readonly complete: boolean
  readonly more: boolean
  readonly cursor: string
}

/** Polls until the watcher is closed, and awaits the handler for each change. @internal */
export const startWatcher = (
  owner: Owner,
  poll: (cursor: string, signal: AbortSignal) => Promise<WatchPage>,
  handler: (name: string, isPresent: boolean) => unknown,
  { signal, onError }: WatchOptions,
): Watcher => {
  const ready = deferred()
  const done = deferred()
  const stop = new AbortController()
  const known = new Map<number, Set<string>>()
  const end = (error?: CarillonError): Promise<void> => {
    if (error && !stop.signal.aborted) owner.report(error, onError)
    stop.abort()
    owner.step({ type: 'tick' })
    for (const each of [ready, done]) each.settle(error)
    return Promise.resolve()
  }
  const emit = (name: string, isPresent: boolean): Promise<void> =>
    owner.call('the handler', () => stop.signal.aborted || handler(name, isPresent), onError)
  const apply = async ({ buckets, complete }: WatchPage): Promise<void> => {
    for (const { id, active, pending } of buckets) {
      const names = known.get(id) ?? new Set<string>()
      const listed = new Set([...active, ...pending])
      known.set(id, names)
      for (const name of names) if (complete && !listed.has(name) && names.delete(name)) await emit(name, false)
      for (const name of active) if (!names.has(name) && names.add(name)) await emit(name, true)
    }
  }
  const run = async (): Promise<void> => {
    for (let cursor = ''; !stop.signal.aborted; ) {
      const page = await poll(cursor, stop.signal)
      await apply(page)
      cursor = page.cursor
      if (!page.more) ready.settle()
    }
  }
  const close = (): Promise<void> => end()
  signal?.addEventListener('abort', close, { signal: stop.signal })
  if (signal?.aborted) void close()
  run().catch(end)
  return { ready: ready.promise, done: done.promise, close }
}
