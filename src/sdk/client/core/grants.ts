// The result of one call of the application's token function: the connection's token, and the grants. A grant is a
// subscription token for one channel or document. It travels with each subscription or publish that needs it.

import { type Claims, covers, decodeClaims, type Permission } from './claims.js'
import { noToken } from './network.js'

/** Says which token permits a channel. */
export class Grants {
  /** The claims of the connection's token. */
  readonly claims: Claims
  /**
   * True if the application has returned a list of grants, even an empty one. It then grants channels on request, and
   * the client requests a channel before it uses it.
   */
  readonly isOnRequest: boolean
  readonly #claimsByGrant: readonly (readonly [grant: string, claims: Claims])[]
  /** The positions of the grants, by the text before the first `*` of each name that they list. */
  readonly #indexesByPrefix = new Map<string, Set<number>>()
  /** The results of `#find`, because the client looks up each open channel whenever its subscriptions change. */
  readonly #found = new Map<string, string | undefined>()

  constructor(token: string, grants?: readonly string[]) {
    this.claims = decodeClaims(token)
    this.isOnRequest = grants !== undefined
    this.#claimsByGrant = (grants ?? []).map((grant) => [grant, decodeClaims(grant)])
    for (const [index, [, { subscribe, publish }]] of this.#claimsByGrant.entries()) {
      for (const pattern of [subscribe, publish].flat()) {
        const [prefix = ''] = String(pattern).split('*')
        this.#indexesByPrefix.set(prefix, (this.#indexesByPrefix.get(prefix) ?? new Set<number>()).add(index))
      }
    }
  }

  /** The claims of all tokens. */
  get allClaims(): readonly Claims[] {
    return [this.claims, ...this.#claimsByGrant.map(([, claims]) => claims)]
  }

  /** Returns the grants that a request for these channels must carry. */
  select(permission: Permission, names: readonly string[]): readonly string[] {
    return this.isOnRequest ? names.flatMap((name) => this.#find(permission, name) || []) : []
  }

  /** Returns the channels that no token permits. It returns none if the client cannot read the permissions. */
  listDenied(permission: Permission, names: readonly string[]): readonly string[] {
    const isReadable = this.isOnRequest || this.claims.subscribe !== undefined
    return isReadable ? names.filter((name) => this.#find(permission, name) === undefined) : []
  }

  /**
   * Returns the first grant that permits a channel, or else `noToken` if the connection's token does, or else undefined.
   * A grant takes precedence, because it may have the user's role.
   */
  #find(permission: Permission, name: string): string | undefined {
    const key = permission + name
    if (!this.#found.has(key)) {
      const [grant] = this.#listCandidates(name).find(([, claims]) => covers(claims[permission], name)) ?? []
      this.#found.set(key, grant ?? (covers(this.claims[permission], name) ? noToken : undefined))
    }
    return this.#found.get(key)
  }

  /** Returns the grants that may permit a channel, in order. Trying all would freeze a tab with many documents. */
  #listCandidates(name: string) {
    const indexes: number[] = []
    for (let end = 0; end <= name.length; end++) indexes.push(...(this.#indexesByPrefix.get(name.slice(0, end)) ?? []))
    return indexes.sort((a, b) => a - b).flatMap((index) => this.#claimsByGrant.slice(index, index + 1))
  }
}
