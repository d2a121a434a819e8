import type { Tls } from '../../runtime/tls.js'

/** What a node accepts from a peer as proof that it belongs to the cluster. */
export interface Trust {
  readonly secrets: readonly Uint8Array[]
  /** The certificates of `--peer-ca`, as PEM. */
  readonly authorities: readonly string[]
}

/** Copies the secrets, because a reload changes their array in place. */
export const trustOf = (secrets: readonly Uint8Array[], tls: Tls | undefined): Trust => ({
  secrets: [...secrets],
  authorities: tls?.peerCa?.match(/-----BEGIN .*?-----END /gs) ?? [],
})

/** True if a peer that was accepted before may be refused now. A node without secrets accepts peers without a proof. */
export const isNarrower = (before: Trust, after: Trust): boolean =>
  (before.secrets.length === 0 && after.secrets.length > 0) ||
  before.secrets.some((old) => !after.secrets.some((secret) => Buffer.compare(old, secret) === 0)) ||
  before.authorities.some((old) => !after.authorities.includes(old))
