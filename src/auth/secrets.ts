import type { KeyObject } from 'node:crypto'
import type { NatsLogin } from '../backend/backend.js'
import type { Tls } from '../runtime/tls.js'
import type { RevokedTokens } from './revoked-tokens.js'

export type Key = KeyObject | Uint8Array

/** What a token says about its key. */
export interface TokenHeader {
  readonly alg: string
  readonly kid?: string | undefined
}

/** The keys that may have signed a token with this header. */
export interface KeySource {
  /** Fixed by the type of the key. A token cannot choose its algorithm. */
  readonly algorithms: readonly string[]
  /** Returns a promise only if the keys must be fetched. */
  keysFor(header: TokenHeader): readonly Key[] | Promise<readonly Key[]>
  /** Calls back when the keys have changed without a reload of the node, or could not be fetched again. */
  watch?(changed: () => void, failed: (why: string) => void): void
  close?(): void
}

/** Everything secret that a node reads at its start and on SIGHUP. */
export interface Secrets {
  /** Secrets of the cluster. The node uses the first one and accepts all. */
  readonly secrets: readonly Uint8Array[]
  /** Signs tickets if the cluster has no secret. The workers of a node share it. */
  readonly ticketSecret?: Uint8Array
  /** API keys of trusted backends. */
  readonly tokens: readonly string[]
  /** Keys of the issuer of user tokens. */
  readonly jwt?: KeySource | undefined
  readonly revoked?: RevokedTokens | undefined
  readonly tls?: Tls | undefined
  readonly natsLogin?: NatsLogin
  /** The text of each file that was read, by its path. */
  readonly files?: ReadonlyMap<string, string>
}
