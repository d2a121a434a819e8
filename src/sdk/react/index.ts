'use client'

// The entry point `carillon/react`: a provider that owns the client, and hooks that use it.
export type { MessageOf, Register, Target } from './channels.js'
export { useBus, useConnectionStatus } from './context.js'
export { type LiveDataOptions, type LiveDataResult, useLiveData } from './live-data.js'
export type { ListOptions } from './message-list.js'
export { type PresenceResult, type UsePresenceOptions, usePresence } from './presence.js'
export { CarillonProvider, type CarillonProviderProps } from './provider.js'
export type { SessionOptions } from './session.js'
export type { HookStatus } from './source.js'
export { type SubscriptionResult, type UseSubscriptionOptions, useSubscription } from './subscription.js'
export { type ThrottledPublishOptions, useThrottledPublish } from './throttled-publish.js'
