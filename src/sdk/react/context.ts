// The context through which `CarillonProvider` passes its client to the hooks, and the hooks that only read it.
import { createContext, useCallback, useContext, useSyncExternalStore } from 'react'
import type { Bus, CarillonError, ConnectionStatus } from '../client/public.js'
import type { Channels } from './channels.js'
import type { Feeds } from './feeds.js'
import type { RecentLoads } from './loader.js'
import type { Rooms } from './rooms.js'

/** A client, and the subscriptions that the hooks share on it. */
export interface Shared {
  readonly bus: Bus
  readonly feeds: Feeds
  readonly rooms: Rooms
  readonly recentLoads: RecentLoads
  /** Passes a background error to the application. */
  readonly report: (error: CarillonError) => void
}

export interface Provided extends Shared {
  /** The id of the signed-in user. */
  readonly user: string | undefined
  /** True until the provider knows who the user is. */
  readonly isUserLoading: boolean
  /** True while the user's session has ended, or another user has signed in. The hooks then show nothing. */
  readonly isSignedOut: boolean
  /** Resolves when `isUserLoading` has become false, and the components have been rendered with the user. */
  readonly userKnown: Promise<void>
  /** The client that the application has passed to the provider, if any. Another one may belong to another tenant. */
  readonly givenBus: Bus | undefined
}

export const CarillonContext = createContext<Provided | undefined>(undefined)

/** Returns what the nearest provider provides. Throws TypeError if there is none. */
export const useProvided = (): Provided => {
  const provided = useContext(CarillonContext)
  if (!provided) throw new TypeError("Carillon's hooks need a <CarillonProvider> above the component that calls them")
  return provided
}

/**
 * Returns the provider's client, for example to publish. It is the same object until the user changes.
 *
 * @example
 * ```tsx
 * import { useBus } from 'carillon/react'
 *
 * export function Wave() {
 *   const bus = useBus()
 *   const wave = () => bus.publish('chat:lobby', { text: 'Hello!' }).catch(console.error)
 *   return <button onClick={wave}>Wave</button>
 * }
 * ```
 */
export const useBus = (): Bus<Channels> => useProvided().bus as Bus<Channels>

const idle: ConnectionStatus = { type: 'idle' }

/**
 * Returns the status of the connection that all hooks share. It is `idle` during server rendering, and while nothing is
 * subscribed.
 *
 * @example
 * ```tsx
 * import { useConnectionStatus } from 'carillon/react'
 *
 * export function OfflineBanner() {
 *   const { type } = useConnectionStatus()
 *   return type === 'waiting' ? <p role="status">Reconnecting…</p> : null
 * }
 * ```
 */
export const useConnectionStatus = (): ConnectionStatus => {
  const { bus } = useProvided()
  const listen = useCallback((listener: () => void) => bus.onStatus(listener), [bus])
  return useSyncExternalStore(
    listen,
    () => bus.status,
    () => idle,
  )
}
