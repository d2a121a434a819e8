// What a story needs of a cluster. Centrifugo and Carillon each implement it, with the calls and claims that the
// migration guide pairs.
import { createHmac } from 'node:crypto'

export interface Position {
  readonly offset: number
  readonly epoch: string
}

export interface TokenContent {
  readonly user: string
  readonly lifetimeSeconds: number
  /** The channel of a subscription token. Empty for a connection token. */
  readonly channel: string
  readonly info?: object | undefined
  /** Replaces claims that only Carillon's tokens have. */
  readonly carillonClaims?: object | undefined
}

/**
 * Three nodes, with these namespaces:
 * - `chat` and `presence`: every user may do everything.
 * - `short`: the same, but only two messages are retained.
 * - `long`: the same, but messages are retained for an hour.
 * - `private`: a user needs a subscription token, which also permits publishing.
 */
export interface Cluster {
  /** The client port of each node. */
  readonly ports: readonly number[]
  /** The path of the WebSocket endpoint. */
  readonly path: string
  createToken(content: TokenContent): string
  /** Publishes at the last node. Resolves with the position after the message, or with the code of a refusal. */
  publish(channel: string, data: object, idempotencyKey?: string): Promise<Position | number>
  /** Returns the channel's current position, as a backend does for `getState`. */
  readPosition(channel: string): Promise<Position>
  /** Calls Centrifugo's `disconnect`, or what the migration guide maps it to. */
  disconnect(user: string): Promise<void>
  kill(node: number): Promise<void>
}

export const nodeCount = 3

export const tokenSecret = 'a secret that only these tests know'

/** Signs a JWT with any claims, also those that Carillon's `signToken` refuses. */
export const signJwt = (claims: object, lifetimeSeconds: number): string => {
  const nowSeconds = Date.now() / 1000
  const payload = { ...claims, iat: Math.floor(nowSeconds), exp: Math.ceil(nowSeconds + lifetimeSeconds) }
  const parts = [{ alg: 'HS256', typ: 'JWT' }, payload]
  const text = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
  return `${text}.${createHmac('sha256', tokenSecret).update(text).digest('base64url')}`
}
