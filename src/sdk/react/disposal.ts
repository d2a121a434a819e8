// `useDisposal`, which closes something for good when its component really unmounts.
import * as React from 'react'

/**
 * React 19.2 has added `Activity`, and with it the cleanup of insertion effects in a subtree that is removed while
 * Suspense hides it. Earlier versions skip that cleanup.
 */
const skipsHiddenCleanup = !('Activity' in React)

/**
 * Calls `close` when the component unmounts, or renders another resource. `close` may be called twice. An ordinary
 * effect will not do, because React also cleans that up in a component that stays: in StrictMode and in a hidden Activity.
 */
export const useDisposal = (resource: { close(): void }): void => {
  React.useInsertionEffect(() => () => resource.close(), [resource])

  const mounted = React.useRef<object | undefined>(undefined)
  React.useEffect(() => {
    if (!skipsHiddenCleanup) return undefined
    mounted.current = resource
    return () => {
      mounted.current = undefined
      // StrictMode runs the effect again before this microtask.
      queueMicrotask(() => {
        if (mounted.current !== resource) resource.close()
      })
    }
  }, [resource])
}
