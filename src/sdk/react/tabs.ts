// Tells the other tabs of a site who is signed in. Tabs share their cookies, so a page would otherwise load the next
// user's data until its token is due.
//
// The signal is a `storage` event. A `BroadcastChannel` would keep the process of an application's tests alive.

const storageKey = 'carillon:user'

/** The parts of a browser's window that this file uses. */
interface Page extends EventTarget {
  readonly localStorage: { setItem(key: string, value: string): void; removeItem(key: string): void }
}

/**
 * Announces this tab's user, which is undefined for a visitor. Until the returned function is called, a tab with a user
 * calls `onOtherUser` whenever another tab announces somebody else.
 */
export const announceUser = (user: string | undefined, onOtherUser: () => void): (() => void) => {
  const page = globalThis as unknown as Page
  const listener = (event: Event): void => {
    const { key, newValue } = event as Event & { key: string | null; newValue: string | null }
    const isAnnouncement = key === storageKey && newValue !== null
    if (isAnnouncement && user !== undefined && newValue !== user) onOtherUser()
  }

  try {
    page.addEventListener('storage', listener)
    page.localStorage.setItem(storageKey, user ?? '')
    page.localStorage.removeItem(storageKey)
  } catch {
    // React Native has no tabs, and a browser may block or have filled its storage.
  }
  return () => page.removeEventListener?.('storage', listener)
}
