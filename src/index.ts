// The entry point `carillon`: a node inside a program, the client library, and `signToken`.

export type { Authenticate, SessionRequest } from './auth/sessions.js'
export { type SignOptions, signToken, type TokenClaims } from './auth/sign-token.js'
export * from './client/core/errors.js'
export type { AnyChannels, Bus, Event, Gap, History, Message, Presence, Subscription } from './client/public.js'
export { defaults, type Options } from './config/options.js'
export { BusError, type Code } from './core/errors.js'
export type { FeedStatus, MemberStatus, Status, WorkerStatus } from './core/status.js'
export { createNode, type Node, type NodeEvents, type NodeOptions } from './node/embedded.js'
export type { NodeStatus } from './node/node.js'
