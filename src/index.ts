// The entry point of the npm package `carillon`. It exports the API for embedding a node in an application, the client
// library, and `signToken`.
/// <reference types="node" preserve="true" />

export * from './sdk/client/index.js'
export type { Authenticate, SessionRequest } from './server/auth/sessions.js'
export { type SignOptions, signToken, type TokenClaims } from './server/auth/sign-token.js'
export { defaults, type Options } from './server/config/options.js'
export { createNode, type Node, type NodeEvents, type NodeOptions } from './server/node/embedded.js'
