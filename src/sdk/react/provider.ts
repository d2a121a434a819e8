// `CarillonProvider`, which owns one client for each signed-in user.
import { createElement, type ReactElement, type ReactNode, useInsertionEffect, useMemo } from 'react'
import type { Bus } from '../client/public.js'
import type { Channels } from './channels.js'
import { CarillonContext, type Provided } from './context.js'
import { logError, Session, type SessionOptions } from './session.js'

export type CarillonProviderProps = {
  /**
   * The id of the signed-in user, which is the `sub` claim of the user's tokens, or null or undefined for a visitor.
   * When the id changes, the provider closes the client, and mounts its children anew with a new client.
   */
  readonly user: string | number | null | undefined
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
  const { children, user: id, bus, ...rest } = props
  const options = rest as SessionOptions
  const user = id?.toString()
  // A new key discards all state below the provider, including what the application has copied out of messages.
  const key = JSON.stringify([options.tenant, user])

  if (bus) return createElement(Provide, { key, user, bus: bus as Bus, report: logError }, children)
  return createElement(ProvideSession, { key, user, options }, children)
}

interface InnerProps {
  readonly user: string | undefined
  readonly children?: ReactNode
}

const Provide = ({ user, bus, report, children }: InnerProps & Provided): ReactElement => {
  const value = useMemo(() => ({ user, bus, report }), [user, bus, report])
  return createElement(CarillonContext.Provider, { value }, children)
}

const ProvideSession = ({ user, options, children }: InnerProps & { readonly options: SessionOptions }) => {
  // biome-ignore lint/correctness/useExhaustiveDependencies: props are compared by value, because they are often literals
  const session = useMemo(() => new Session(user, options), [Session.identify(options)])
  useInsertionEffect(() => {
    session.options = options
  })
  // Closing is final, so it needs an insertion effect. React also cleans up the other effects of a component that
  // stays, in StrictMode and inside a hidden Activity.
  useInsertionEffect(() => () => session.close(), [session])

  return createElement(Provide, { user, bus: session.bus, report: session.report }, children)
}
