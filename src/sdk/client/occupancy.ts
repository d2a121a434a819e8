// The types of occupancy, and the watcher that `Client.watchChannels` and `Client.watchUsers` return. A node does not
// send events, but the names of the currently occupied channels or online users. The watcher derives events by
// comparing those names with the names that it already knows, and so cannot miss a change.
import type { CarillonError } from './core/errors.js'
import { createDeferred } from './deferred.js'
import type { Owner, SubscribeOptions } from './subscription.js'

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
  const ready = createDeferred()
  const done = createDeferred()
  const stop = new AbortController()
  /** The names that the handler knows as present. Nodes divide the names into buckets, and send changed buckets. */
  const namesByBucket = new Map<number, Set<string>>()

  /** Stops the watcher, and settles `ready` and `done`. With `error`, both reject and the error is reported. */
  const end = (error?: CarillonError): Promise<void> => {
    if (error && !stop.signal.aborted) owner.report(error, onError)
    stop.abort()
    // The state machine notices the aborted poll in its next step.
    owner.step({ type: 'tick' })
    ready.settle(error)
    done.settle(error)
    return Promise.resolve()
  }

  const emit = (name: string, isPresent: boolean): Promise<void> =>
    owner.call('the handler', () => (stop.signal.aborted ? undefined : handler(name, isPresent)), onError)

  /** Updates the known names from one response, and calls the handler for each name that has gone or appeared. */
  const apply = async ({ buckets, complete }: WatchPage): Promise<void> => {
    for (const { id, active, pending } of buckets) {
      const names = namesByBucket.get(id) ?? new Set<string>()
      namesByBucket.set(id, names)
      const listed = new Set([...active, ...pending])
      for (const name of names) {
        // An incomplete response may lack names that are still present.
        const isRemoved = complete && !listed.has(name)
        if (!isRemoved) continue
        names.delete(name)
        await emit(name, false)
      }
      for (const name of active) {
        if (names.has(name)) continue
        names.add(name)
        await emit(name, true)
      }
    }
  }

  const run = async (): Promise<void> => {
    let cursor = ''
    while (!stop.signal.aborted) {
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
