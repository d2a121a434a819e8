// The entry point of the npm package `carillon`. It exports the API for embedding a node in an application, the client
// library, and `signToken`.
/// <reference types="node" preserve="true" />

export type { Authenticate, SessionRequest } from './auth/sessions.js'
export { type SignOptions, signToken, type TokenClaims } from './auth/sign-token.js'
export * from './client/index.js'
export { defaults, type Options } from './config/options.js'
export { createNode, type Node, type NodeEvents, type NodeOptions } from './node/embedded.js'
