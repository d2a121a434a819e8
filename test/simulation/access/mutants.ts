// The rules of grants and removals, each with the text replacement that removes it. The simulation must fail without any
// one of them.
import { buildMutant, mutatedSources } from '../load-subject.js'
import type { Mutant } from '../mutants/mutant.js'
import type { Subject } from './cluster.js'

export interface AccessMutant extends Pick<Mutant, 'file' | 'edits'> {
  /** A seed that fails without the rule. If the simulation changes, the test searches the other seeds. */
  readonly seed: number
}

/** Each comment states the rule that the mutant breaks. */
export const accessMutants: Readonly<Record<string, AccessMutant>> = {
  // The nodes

  /** A removal also covers the tokens of the following second. */
  skew: {
    file: 'core/channels/revocations.ts',
    edits: [['issuedMs <= atMs + revocationLimits.maxSkewMs', 'issuedMs <= atMs']],
    seed: 3,
  },
  /** One name removes the channels of its document. */
  subchannels: {
    file: 'core/channels/revocation-bucket.ts',
    edits: [['targets.push(channel.slice(0, end))', '{}']],
    seed: 2,
  },
  /** One name removes its room. */
  rooms: {
    file: 'core/channels/revocation-bucket.ts',
    edits: [['isPresenceName(prefix) ?', 'false ?']],
    seed: 2,
  },
  /** A pattern removes the channels that it matches. */
  patterns: {
    file: 'core/channels/revocation-bucket.ts',
    edits: [['if (!this.has(base + start)) break', 'break']],
    seed: 3,
  },
  /** A revocation without channels covers all of them. */
  allChannels: {
    file: 'core/channels/revocations.ts',
    edits: [['if (ofUser.length === 0) return undefined', 'return undefined']],
    seed: 1,
  },
  /** A record lasts until the tokens that it covers have expired. */
  duration: {
    file: 'core/channels/revocations.ts',
    edits: [['revocationLimits.maxSkewMs + lifetimeMs + leewayMs', 'revocationLimits.maxSkewMs + leewayMs']],
    seed: 1,
  },
  /** A removal ends the subscriptions of WebSockets and SSE connections. */
  openSubscriptions: {
    file: 'server/http/push/subscription.ts',
    edits: [['if (version === this.#checkedVersion || this.isClosed) return', 'return']],
    seed: 2,
  },
  /** A removal ends the subscriptions of waiting polls. */
  waitingPolls: {
    file: 'server/http/long-poll.ts',
    edits: [['return authorized && this.request.findRevoked', 'return undefined && this.request.findRevoked']],
    seed: 3,
  },
  /** A node confirms only a removal that it has. */
  confirmation: {
    file: 'server/admin/revoke.ts',
    edits: [['const hasArrived = await', 'const hasArrived = true || await']],
    seed: 56,
  },
  /** An excluded member stops serving when its lease ends. */
  lease: {
    file: 'core/cluster/cluster-log.ts',
    edits: [['return this.needsLease && this.behindMs >', 'return false && this.behindMs >']],
    seed: 27,
  },
  /** A member that has not confirmed is missing until its lease has ended. */
  waitForLease: {
    file: 'core/mesh/quorum-lease.ts',
    edits: [['return Math.max(0, Math.ceil(this.#installedMs + leaseMs - now.ms))', 'return 0']],
    seed: 5,
  },
  /** No token lasts longer than a record. */
  lifetime: {
    file: 'server/auth/token-authenticator.ts',
    edits: [['expires - iat > this.options.maxTokenLifetime', 'false']],
    seed: 12,
  },
  /** A removed user leaves the room without a grace period. */
  leave: {
    file: 'core/presence/leases.ts',
    edits: [
      ['checkedVersion: number): Revocation | undefined {', 'checkedVersion: number): undefined {\nreturn undefined'],
    ],
    seed: 9,
  },
  /** A refusal says that a newer token can help. */
  retryAfter: {
    file: 'server/auth/revocation-errors.ts',
    edits: [['if (retryMs !== undefined) error', 'if (false) error']],
    seed: 1,
  },

  // The route

  /** Tokens are dated before the application is asked. */
  dateFirst: {
    file: 'sdk/token/route.ts',
    edits: [['{ ...each, ...times }', '{ ...each, ...times, iat: Date.now() / 1000 }']],
    seed: 4,
  },

  // The client

  /** Only a call that has named a channel can forbid it. */
  namedChannels: {
    file: 'sdk/client/core/multiplexer.ts',
    edits: [['if (tokens.tokenCall <= entry.callsBefore) entry', 'if (false) entry']],
    seed: 1,
  },
  /** A failed call of the token function forbids nothing. */
  failedCall: {
    file: 'sdk/client/core/multiplexer.ts',
    edits: [
      ['if (entry.awaitedCall > tokens.tokenCall) return', 'if (entry.awaitedCall > tokens.settledCall) return'],
      ['if (tokens.tokenCall <= entry.callsBefore)', 'if (tokens.settledCall <= entry.callsBefore)'],
    ],
    seed: 2,
  },
  /** A subscription with revoked or expired tokens waits for new ones. */
  staleSubscription: {
    file: 'sdk/client/core/multiplexer.ts',
    edits: [['if (hasStaleTokens && tokens.canRenew)', 'if (false)']],
    seed: 1,
  },
  /** A publish with revoked tokens waits for new ones. */
  stalePublish: { file: 'sdk/client/core/outbox.ts', edits: [['if (retryAfterMs > 0) {', 'if (false) {']], seed: 11 },
  /** A new token that a revocation still covers is no error. */
  staleConnection: {
    file: 'sdk/client/core/failover.ts',
    edits: [['(isTooEarly || !wasReplacementRefused)', '!wasReplacementRefused']],
    seed: 2,
  },
  /** A subscription loses only the removed channels. */
  otherChannels: {
    file: 'sdk/client/core/multiplexer.ts',
    edits: [['if (!entry.tryRemove(error)) this.#end', 'this.#end']],
    seed: 1,
  },
}

/** Returns the product's code: as it is, or as this mutant changes it. */
export const loadAccess = async (mutant?: string): Promise<Subject> => {
  if (mutant === undefined) return await import('./subject.js')
  const name = `access-${mutant}`
  return await buildMutant('access/subject.ts', name, mutatedSources(name, accessMutants[mutant]))
}
