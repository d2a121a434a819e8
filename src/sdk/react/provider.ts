// `CarillonProvider`, which owns one client for each signed-in user.
import {
  createElement,
  type ReactElement,
  type ReactNode,
  useEffect,
  useInsertionEffect,
  useMemo,
  useState,
} from 'react'
import { createDeferred } from '../client/deferred.js'
import type { Bus, ConnectionStatus } from '../client/public.js'
import type { Channels } from './channels.js'
import { CarillonContext, type Provided } from './context.js'
import { useDisposal } from './disposal.js'
import { Feeds } from './feeds.js'
import { RecentLoads } from './loader.js'
import { Rooms } from './rooms.js'
import { logError, Session, type SessionOptions } from './session.js'

export type CarillonProviderProps = {
  /**
   * The id of the signed-in user, which is the `sub` claim of the user's tokens, or null or undefined for a visitor.
   * When the id changes, the provider closes the client, and mounts its children anew with a new client.
   */
  readonly user: string | number | null | undefined
  /**
   * True while your login library does not know yet who the user is. The children are rendered, but their hooks neither
   * subscribe nor load, and no token is requested. The first user that is known does not remount them. If this becomes
   * true again later, the provider continues with the previous user and tenant.
   */
  readonly isUserLoading?: boolean | undefined
  readonly children?: ReactNode
} & (
  | (SessionOptions & { readonly bus?: undefined })
  | {
      /** A client that the application creates and closes itself, such as an embedded node in a test. */
      readonly bus: Bus | Bus<Channels>
    }
)

/**
 * Gives the hooks below it one client, and so one connection. It takes the options of `connect` as props. The client
 * connects when a hook first subscribes, which never happens during server rendering, and closes when the provider
 * unmounts.
 *
 * @example
 * ```tsx
 * import { CarillonProvider } from 'carillon/react'
 * import type { ReactNode } from 'react'
 *
 * export function Realtime({ user, children }: { user?: string; children: ReactNode }) {
 *   return (
 *     <CarillonProvider servers={['/push']} user={user} tokenUrl="/api/token">
 *       {children}
 *     </CarillonProvider>
 *   )
 * }
 * ```
 */
export const CarillonProvider = (props: CarillonProviderProps): ReactElement => {
  const { children, user: id, isUserLoading: isLoading, bus, ...rest } = props
  const given = rest as SessionOptions
  const { account, key } = useAccount(isLoading ? undefined : { user: id?.toString(), tenant: given.tenant })
  // A new key discards all state below the provider, including what the application has copied out of messages.
  const common = { key, user: account?.user, isUserLoading: !account }

  if (bus) {
    const client = { bus: bus as Bus, givenBus: bus as Bus, report: logError, isSignedOut: false }
    return createElement(Provide, { ...common, ...client }, children)
  }
  const options = { ...given, tenant: (account ?? given).tenant }
  return createElement(ProvideSession, { ...common, options }, children)
}

interface Account {
  readonly user: string | undefined
  readonly tenant: string | undefined
}

/** Returns the latest account that was known, and a key that changes whenever one account replaces another. */
const useAccount = (account: Account | undefined): { readonly account: Account | undefined; readonly key: number } => {
  const [latest, setLatest] = useState({ account, key: 0 })
  const isUnchanged = !account || JSON.stringify(account) === JSON.stringify(latest.account)
  if (isUnchanged) return latest

  const next = { account, key: latest.account ? latest.key + 1 : latest.key }
  setLatest(next)
  return next
}

interface InnerProps extends Pick<Provided, 'user' | 'isUserLoading'> {
  readonly children?: ReactNode
}

const Provide = (props: InnerProps & Pick<Provided, 'bus' | 'givenBus' | 'report' | 'isSignedOut'>): ReactElement => {
  const { user, isUserLoading, bus, givenBus, report, children } = props
  const shared = useMemo(
    () => ({ bus, report, feeds: new Feeds(bus), rooms: new Rooms(bus), recentLoads: new RecentLoads() }),
    [bus, report],
  )
  const userKnown = useUserKnown(isUserLoading)
  const isSignedOut = useIsOtherUser(bus) || props.isSignedOut
  const value = useMemo(
    () => ({ ...shared, user, isUserLoading, isSignedOut, userKnown, givenBus }),
    [shared, user, isUserLoading, isSignedOut, userKnown, givenBus],
  )
  return createElement(CarillonContext.Provider, { value }, children)
}

/** True from the moment that the client has got a token of another user, until it connects again. */
const useIsOtherUser = (bus: Bus): boolean => {
  const [suspended, setSuspended] = useState<Bus>()
  useEffect(() => {
    const update = (status: ConnectionStatus): void => {
      if (status.type === 'connected') setSuspended(undefined)
      if (status.type === 'waiting' && status.isOtherUser) setSuspended(bus)
    }
    update(bus.status)
    return bus.onStatus(update)
  }, [bus])
  return suspended === bus
}

/** Returns a promise that resolves after the first rendering in which the user is known. */
const useUserKnown = (isUserLoading: boolean): Promise<void> => {
  const [{ promise, settle }] = useState(createDeferred)
  useInsertionEffect(() => {
    if (!isUserLoading) settle()
  })
  return promise
}

const ProvideSession = (props: InnerProps & { readonly options: SessionOptions }): ReactElement => {
  const { user, isUserLoading, options, children } = props
  const [isSignedOut, setSignedOut] = useState(false)
  // biome-ignore lint/correctness/useExhaustiveDependencies: props are compared by value, because they are often literals
  const session = useMemo(() => new Session(options, setSignedOut), [Session.identify(options)])
  useInsertionEffect(() => {
    session.options = options
    if (!isUserLoading) session.setUser(user)
  })
  useDisposal(session)

  const { bus, report } = session
  return createElement(Provide, { user, isUserLoading, isSignedOut, bus, report, givenBus: undefined }, children)
}
