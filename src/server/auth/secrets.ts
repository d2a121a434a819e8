// The secrets that a node works with, as they are passed between its parts.
import type { KeyObject } from 'node:crypto'
import type { NatsLogin } from '../cluster/transport.js'
import type { Tls } from '../runtime/tls.js'
import type { RevokedTokens } from './revoked-tokens.js'

export type Key = KeyObject | Uint8Array

/** The fields of a token's header that say which key signed the token. */
export interface TokenHeader {
  readonly alg: string
  readonly kid?: string | undefined
}

/** A source of the keys that verify user tokens: shared secrets, a key file or a key URL. */
export interface KeySource {
  /**
   * The accepted signature algorithms. They follow from the types of the keys, so a token cannot choose a weaker one.
   */
  readonly algorithms: readonly string[]
  /**
   * Returns the keys that may have signed a token with this header. The result is a promise only if keys must be
   * fetched first.
   */
  keysFor(header: TokenHeader): readonly Key[] | Promise<readonly Key[]>
  /** Calls `changed` when the keys change without a reload of the node, and `failed` when they cannot be refreshed. */
  watch?(changed: () => void, failed: (why: string) => void): void
  close?(): void
}

/** Everything secret that a node reads at its start and on SIGHUP. */
export interface Secrets {
  /**
   * The shared secrets with which nodes authenticate each other. A node uses the first one itself, and accepts any of
   * them from its peers, which allows the secret to be rotated.
   */
  readonly secrets: readonly Uint8Array[]
  /**
   * A random secret that all processes of a node with workers share. If the cluster has no secret, it signs tickets
   * (short-lived credentials for URLs), and with `--auth` it authenticates the workers.
   */
  readonly localSecret?: Uint8Array
  /** API keys of trusted backends. */
  readonly apiKeys: readonly string[]
  /** The keys that verify user tokens. */
  readonly jwt?: KeySource | undefined
  readonly revoked?: RevokedTokens | undefined
  readonly tls?: Tls | undefined
  readonly natsLogin?: NatsLogin
  /** The keys that sign webhooks. Each request is signed with all of them. */
  readonly webhookKeys?: readonly Uint8Array[]
  /** The contents of each secret or key file that the node has read, by file path. */
  readonly files?: ReadonlyMap<string, string>
}
