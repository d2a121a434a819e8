// The types and errors that the client library exports from both of its entry points (Node.js and browser).
/// <reference lib="esnext.disposable" preserve="true" />

export {
  type AnyChannels,
  type Bus,
  Client,
  type EventOf,
  type History,
  type HistoryOptions,
  type Purged,
  type Revoked,
  type RevokeOptions,
  type Selection,
} from './client.js'
export type { ConnectionStatus } from './connection-status.js'
export * from './core/errors.js'
export type { BusEvent, Content, Gap, Message } from './core/event.js'
export type { SubscriptionStatus } from './core/multiplexer-entry.js'
export type {
  BackoffOptions,
  ConnectOptions,
  Token,
  TokenRequest,
  TokenResponse,
  TransportName,
} from './core/options.js'
export type { Published, PublishOptions } from './core/outbox.js'
export type { ChannelEvent, Occupancy, OccupancyQuery, UserEvent, Watcher, WatchOptions } from './occupancy.js'
export type { Member, Presence, PresenceOptions, Room } from './presence.js'
export type { Handler, Store, SubscribeOptions, Subscription } from './subscription.js'
