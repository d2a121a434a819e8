// The routes that revoke a user's tokens or ban the user, and that list these revocations. `server/auth/api-keys.ts`
// enforces the revocations.

import { hash } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  allTenants,
  type Revocation,
  type Revocations,
  revocationLimits,
  toMessage,
} from '../../core/channels/revocations.js'
import type { NewMessage } from '../../core/log/record.js'
import type { Coverage, RevocationList } from '../../shared/inspection.js'
import { Permissions } from '../auth/permissions.js'
import { parseTime } from '../auth/revoked-tokens.js'
import type { Identity } from '../http/access/authenticator.js'
import { createErrorResponse } from '../http/errors.js'
import { checkKey, checkUser, readUser } from '../http/names.js'
import type { NodeHandle } from '../http/node-handle.js'
import type { HttpRequest, Route } from '../http/request.js'
import type { HttpServer } from '../http/server.js'
import { Fields, readString, refuse } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import {
  ConfirmationQueue,
  createUnconfirmedError,
  publishChange,
  respondWithCoverage,
  waitUntil,
} from './confirmation.js'
import type { Filter } from './inspect/clients.js'
import type { Surveys } from './inspect/surveys.js'

/**
 * The longest time that a response waits for this node's clock to catch up with that of the token issuer. It covers the
 * default `--jwt-leeway`, and is shorter than the client libraries' timeout.
 */
const maxSkewWaitMs = 12_000

const fields = new Fields<{ user: string; ban: string; key: string }, undefined>({
  user: readUser,
  ban: (reader) => readString(reader, 'ban'),
  key: (reader) => readString(reader, 'key'),
})

/** Returns the end of a ban that begins at `atMs`, in milliseconds since 1970. Returns 0 for a ban that is lifted. */
const parseBan = (ban: string, atMs: number): number => {
  if (ban === 'lift') return 0
  const latestMs = atMs + revocationLimits.keptMs.ban
  if (ban === 'forever') return latestMs
  const untilMs = Math.round(1000 * (parseTime(ban) ?? 0))
  if (untilMs > Date.now()) return Math.min(untilMs, latestMs)
  return refuse('ban must be "forever", "lift", or a time in the future with its zone, such as 2030-01-31T12:00:00Z')
}

/**
 * Creates the revocation of a user's tokens that were issued up to `issuedMs`. The `iat` claim has whole seconds, so
 * `atMs` is the end of that second. It is also at least the `atMs` of every earlier revocation, so that a node with a
 * slow clock cannot make revoked tokens valid again.
 */
const revokeUpTo = (issuedMs: number, tenant: string, user: string, existing: Revocations | undefined): Revocation => {
  const earlier = existing?.byUser.get(user) ?? []
  const endOfSecondMs = 1000 * Math.floor(issuedMs / 1000) + 999
  const atMs = Math.max(endOfSecondMs, ...earlier.map((each) => each.atMs))
  return { kind: 'tokens', tenant, user, atMs, untilMs: atMs + revocationLimits.keptMs.tokens }
}

/** The revocations that one request stores. The first is the one for the request's own tenant. */
type RevocationBatch = readonly [Revocation, ...Revocation[]]

/** Returns what a request must store: the revocation of the user's tokens, that and a ban, or the lifting of bans. */
const createRevocations = (
  tenant: string,
  user: string,
  ban: string | undefined,
  existing: Revocations | undefined,
): RevocationBatch => {
  const isApiKey = /^api-key(:|$)/.test(checkUser(user))
  if (isApiKey) refuse('this user is an API key: remove the key from --api-key-file instead')

  const tokens = revokeUpTo(Date.now(), tenant, user, existing)
  if (ban === undefined) return [tokens]
  const banned: Revocation = { ...tokens, kind: 'ban', untilMs: parseBan(ban, tokens.atMs) }
  if (ban === 'lift') return liftBans(banned, existing?.byUser.get(user) ?? [])
  return [tokens, banned]
}

/**
 * Returns the revocations that lift a user's ban. Lifting it in all tenants also lifts the user's bans in single
 * tenants. Throws if the user is unknown, which is probably a typo, or would remain banned. Otherwise the request would
 * appear to have succeeded.
 */
const liftBans = (lifted: Revocation, earlier: readonly Revocation[]): RevocationBatch => {
  if (earlier.length === 0) refuse('no user of this name is revoked or banned: see carillon revoke --list')
  const otherBans = earlier
    .filter(({ kind, untilMs }) => kind === 'ban' && untilMs > Date.now())
    .filter(({ tenant }) => tenant !== lifted.tenant)

  if (lifted.tenant === allTenants) return [lifted, ...otherBans.map(({ tenant }) => ({ ...lifted, tenant }))]
  const isBannedEverywhere = otherBans.some(({ tenant }) => tenant === allTenants)
  if (isBannedEverywhere) refuse('this user is banned from all tenants: lift that ban in the tenant *')
  return [lifted]
}

/**
 * Adds a hash of the caller to a revocation, unless the caller is an admin. A revocation without a caller is stronger:
 * it also ends the user's admin access. So if an admin's revocation is still in effect, a backend that repeats it adds
 * no caller either, because that would restore the user's admin access.
 */
const withCaller = (revocation: Revocation, identity: Identity, existing: Revocations | undefined): Revocation => {
  const stored = existing?.current(revocation)
  const repeatsAdmin = stored !== undefined && !stored.caller && stored.untilMs > Date.now()
  if (identity.isAdmin || repeatsAdmin) return revocation
  const tenants = identity instanceof Permissions ? identity.tenants.all : []
  return { ...revocation, caller: hash('sha256', JSON.stringify([tenants, identity.publisher]), 'base64url') }
}

/** Returns the dedup key of one revocation of the request that `call` identifies. */
const keyOf = (call: string, revocation: Revocation): string =>
  hash('sha256', call + toMessage(revocation).channel, 'base64url')

/**
 * Returns the message that stores a revocation. `call` identifies the request if it has an idempotency key. A retry of
 * such a request must not be stored again, because it would undo any request that came in between. The digest is 0,
 * because a retry has a later time in its content, and must still count as the same message.
 */
const toKeyedMessage = (revocation: Revocation, call: string | undefined): NewMessage => {
  const message = toMessage(revocation)
  if (!call) return message
  return { ...message, dedupKey: { user: '', key: keyOf(call, revocation), digest: 0 } }
}

/** Returns the route `POST /{tenant}/bus/revoke`, and registers the survey that confirms a revocation. */
export const revokeRoute = (server: HttpServer, surveys: Surveys): Route => {
  const { node, authenticator } = server.context
  const latestIssuedMs = (reported: readonly number[] = []): number => authenticator?.latestIssuedMs?.(reported) ?? 0

  // A process confirms revocations once it has them and has closed the connections that they affect. It replies with
  // the latest issue time of the tokens that it has accepted and, if it has a state file, whether it has saved them.
  const confirm = async (expected: readonly Revocation[]) => {
    const hasArrived = await waitUntil(() => expected.every((each) => node.revocations?.has(each)))
    if (!hasArrived) return undefined
    const [isSaved] = await Promise.all([node.stateFile?.flush(), server.whenConfirmed()])
    return { issuedMs: latestIssuedMs(), isSaved }
  }
  const startSurvey = surveys.define('revoked', confirm, true)
  const confirmations = new ConfirmationQueue('revocation')

  const log = (request: HttpRequest, { kind, user, tenant, untilMs }: Revocation): void => {
    const event = untilMs > 0 ? 'user_revoked' : 'ban_lifted'
    node.report({ event, detail: { kind, user, tenant, by: request.identity.user } })
  }

  /**
   * Stores revocations, confirms them and responds. If this is the second round, `earlier` is the result of the first.
   */
  const revoke = async (
    request: HttpRequest,
    expected: RevocationBatch,
    call: string | undefined,
    earlier?: Coverage,
  ): Promise<void> => {
    const signed = expected.map((each) => withCaller(each, request.identity, node.revocations))
    const messages = signed.map((each) => toKeyedMessage(each, call))
    const outcome = await publishChange(node, messages)
    if (!outcome.ok) {
      const error = earlier
        ? createUnconfirmedError('revocation')
        : createErrorResponse(outcome.code, outcome.reason, outcome)
      return request.refuse(error)
    }

    // After a retry, confirm what the first attempt or a later request has stored.
    const revocations = expected.map((each, i) => {
      const stored = outcome.duplicates[i] ? node.revocations?.current(each) : undefined
      return stored ?? each
    })
    const isFirstAttempt = !earlier && !outcome.duplicates[0]
    if (isFirstAttempt) {
      for (const revocation of revocations) log(request, revocation)
    }

    const coverage = await confirmations.run(request.principal, () => startSurvey(revocations, earlier))
    if (!coverage) return request.refuse(createUnconfirmedError('revocation'))

    // If some process has accepted a later token, the issuer's clock may be ahead of this node's, and the user may hold
    // such a token too. A second round revokes the tokens up to that time.
    const { kind, tenant, user, atMs } = expected[0]
    const issuedMs = latestIssuedMs(coverage.values.map((each) => each?.issuedMs ?? 0))
    const needsSecondRound = kind === 'tokens' && !earlier && issuedMs > atMs
    if (needsSecondRound) {
      const extended = revokeUpTo(issuedMs, tenant, user, node.revocations)
      const secondCall = call ? `${call} again` : undefined
      return revoke(request, [extended], secondCall, coverage)
    }

    // Respond only when the revoked period has ended, because a replacement token issued within it would be revoked
    // too.
    const remainingMs = Math.max(0, atMs + 2 - Date.now())
    await sleep(Math.min(remainingMs, maxSkewWaitMs))
    respondWithCoverage(request, coverage)
  }

  const handle = (request: HttpRequest, body: JsonReader): void => {
    if (!authenticator) refuse('this node runs without --auth, so it has no users')
    const { user = '', ban, key } = fields.readBody(body, undefined)
    let call: string | undefined
    if (key !== undefined) {
      call = JSON.stringify([request.identity.publisher, checkKey(key, request.context.options), ban])
    }

    let expected = createRevocations(request.tenant, user, ban, node.revocations)
    // The retry of a lift in all tenants must not lift the bans that single tenants have added since the first attempt.
    if (ban === 'lift' && call) {
      const [lifted] = expected
      const isRetry = node.revocations?.current(lifted)?.key === keyOf(call, lifted)
      if (isRetry) expected = [lifted]
    }
    revoke(request, expected, call).catch((error) => request.fail(error))
  }

  return { path: '/{tenant}/bus/revoke', methods: ['POST'], permission: 'revoke', bodyLimit: 'maxMessageBytes', handle }
}

/**
 * Lists the revocations that are in effect at this node. The generator yields after each revocation, so that a long
 * scan does not block the event loop.
 */
export function* listRevocations(node: NodeHandle, name: string, filter: Filter): Generator<void, RevocationList> {
  const revocations: RevocationList['revocations'][number][] = []
  let total = 0
  for (const ofUser of node.revocations?.byUser.values() ?? []) {
    for (const revocation of ofUser) {
      yield
      if (revocation.untilMs <= Date.now() || !matches(revocation, filter)) continue
      total++
      if (total > filter.limit) continue

      const { kind, user, tenant, atMs, untilMs } = revocation
      const isForever = untilMs - atMs >= revocationLimits.keptMs.ban
      const until = isForever ? undefined : new Date(untilMs).toISOString()
      revocations.push({ kind, user, tenant, time: new Date(atMs).toISOString(), until })
    }
  }
  return { node: name, total, revocations }
}

/** True if a revocation passes the filter. One for all tenants matches any tenant. */
const matches = ({ user, tenant }: Revocation, filter: Filter): boolean => {
  const isInTenant = tenant === allTenants || tenant === (filter.tenant ?? tenant)
  return isInTenant && user === (filter.user ?? user)
}
