// The routes that remove users from channels, revoke their tokens or ban them, and that list these revocations.
// `core/channels/revocations.ts` decides what a revocation covers, and `server/auth/` enforces that.

import { hash } from 'node:crypto'
import { isPatternName, patternName, plainName } from '../../core/channels/names.js'
import {
  allTenants,
  type Revocation,
  type Revocations,
  revocationLimits,
  toMessage,
} from '../../core/channels/revocations.js'
import type { NewMessage } from '../../core/log/record.js'
import type { RevocationList } from '../../shared/inspection.js'
import { missing } from '../../shared/missing.js'
import { Permissions } from '../auth/permissions.js'
import { parseTime } from '../auth/revoked-tokens.js'
import type { Identity } from '../http/access/authenticator.js'
import { createErrorResponse } from '../http/errors.js'
import { checkChannel, checkKey, readUser } from '../http/names.js'
import type { NodeHandle } from '../http/node-handle.js'
import type { HttpRequest, Route } from '../http/request.js'
import type { HttpServer } from '../http/server.js'
import { Fields, readList, readString, refuse } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import {
  ConfirmationQueue,
  createUnconfirmedError,
  outwaitLeases,
  publishChange,
  respondWithCoverage,
  waitUntil,
} from './confirmation.js'
import type { Filter } from './inspect/clients.js'
import type { Surveys } from './inspect/surveys.js'

/** The most revocations in one request: its users, multiplied by its channels and patterns. */
export const maxRevocationsPerRequest = 1000

const fields = new Fields({
  user: readUser,
  users: (reader: JsonReader) => readList(reader, 'users', () => readUser(reader)),
  channels: (reader: JsonReader) => readList(reader, 'channels', () => readString(reader, 'a channel')),
  patterns: (reader: JsonReader) => readList(reader, 'patterns', () => readString(reader, 'a pattern')),
  ban: (reader: JsonReader) => readString(reader, 'ban'),
  key: (reader: JsonReader) => readString(reader, 'key'),
})

type RevokeFields = ReturnType<typeof fields.readBody>

/** Returns the users of a request, without repetitions. */
const checkUsers = ({ user, users }: RevokeFields): readonly string[] => {
  if (user !== undefined && users) refuse('give either user or users')
  const all = user === undefined ? [...new Set(users)] : [user]
  if (all.length === 0) refuse('name a user: give user, or users with at least one')
  const hasApiKey = all.some((each) => /^api-key(:|$)/.test(each))
  if (hasApiKey) refuse('this user is an API key: remove the key from --api-key-file instead')
  return all
}

/** Returns the `target` of each revocation that the request makes for one user. */
const checkTargets = (
  { channels, patterns, ban }: RevokeFields,
  request: HttpRequest,
): readonly Revocation['target'][] => {
  if (!channels && !patterns) return [undefined]
  if (ban !== undefined) refuse('a ban applies to all channels: leave out ban, or channels and patterns')
  // A channel is taken literally. So a wildcard there would remove nothing, and the removal would still be confirmed.
  if (channels?.some((name) => name.includes('*'))) refuse('a channel must not contain *: pass it as a pattern')
  if (patterns?.some((pattern) => !/^[^*]*\*$/.test(pattern)))
    refuse('a pattern to revoke must end in its only *, such as project:7:*')

  const targets = new Set([...(channels ?? []), ...(patterns ?? []).map(patternName)])
  for (const name of [channels ?? [], patterns ?? []].flat()) checkChannel(name, request.context.options)
  // An empty list is probably the result of a query, and must not revoke everything.
  if (targets.size === 0) refuse('name at least one channel or pattern, or leave out both lists to revoke all channels')
  return [...targets]
}

/** Returns the end of a ban that begins at `atMs`, in milliseconds since 1970. Returns 0 for a ban that is lifted. */
const parseBan = (ban: string, atMs: number): number => {
  if (ban === 'lift') return 0
  const latestMs = atMs + revocationLimits.maxDurationMs
  if (ban === 'forever') return latestMs
  const untilMs = Math.round(1000 * (parseTime(ban) ?? 0))
  if (untilMs > Date.now()) return Math.min(untilMs, latestMs)
  return refuse('ban must be "forever", "lift", or a time in the future with its zone, such as 2030-01-31T12:00:00Z')
}

/**
 * Returns the ban that accompanies this revocation of tokens. Its time is the end of the second, so that equal bans
 * at two nodes confirm each other. It is also at least that of the user's `earlier` bans and revocations.
 */
const createBan = (tokens: Revocation, ban: string, earlier: readonly Revocation[]): Revocation => {
  const endOfSecondMs = 1000 * Math.floor(tokens.atMs / 1000) + 999
  const atMs = Math.max(endOfSecondMs, ...earlier.map((each) => each.atMs))
  return { ...tokens, kind: 'ban', atMs, untilMs: parseBan(ban, atMs) }
}

/**
 * Returns what a request must store for one user with `ban`: this revocation of tokens and a ban, or the lifting of
 * bans. `call` identifies the request if it has an idempotency key.
 */
const applyBan = (
  tokens: Revocation,
  ban: string,
  call: string | undefined,
  existing: Revocations,
): readonly Revocation[] => {
  const earlier = existing.listWhole(tokens.user)
  const banned = createBan(tokens, ban, earlier)
  if (ban !== 'lift') return [tokens, banned]
  // The retry of a lift in all tenants must not lift the bans that single tenants have added since the first attempt.
  const isRetry = call !== undefined && existing.current(banned)?.key === keyOf(call, banned)
  return isRetry ? [banned] : liftBans(banned, earlier)
}

/**
 * Returns the revocations that lift a user's ban. Lifting it in all tenants also lifts the user's bans in single
 * tenants. Throws if the user is unknown, which is probably a typo, or would remain banned. Otherwise the request would
 * appear to have succeeded.
 */
const liftBans = (lifted: Revocation, earlier: readonly Revocation[]): readonly Revocation[] => {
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

/** Logs one event for each kind and tenant of these revocations, with all of its users. */
const log = ({ context, identity }: HttpRequest, revocations: readonly Revocation[]): void => {
  for (const group of Map.groupBy(revocations, ({ kind, tenant }) => `${kind} ${tenant}`).values()) {
    const { kind, tenant, untilMs } = group[0] ?? missing()
    const users = [...new Set(group.map(({ user }) => user))]
    const targets = new Set(group.flatMap(({ target }) => target ?? []))
    const channels = targets.size > 0 ? [...targets].map(plainName) : undefined
    const event = untilMs > 0 ? 'user_revoked' : 'ban_lifted'
    context.node.report({ event, detail: { kind, users, tenant, channels, by: identity.user } })
  }
}

/** Returns the route `POST /{tenant}/bus/revoke`, and registers the survey that confirms a revocation. */
export const revokeRoute = (server: HttpServer, surveys: Surveys): Route => {
  const { node, authenticator, publishesInFlight } = server.context

  // A process confirms revocations once it has them, has ended the subscriptions that they cover, and has no earlier
  // publish of their users in flight. It replies whether it has saved them, and how far recent tokens were dated ahead.
  const confirm = async (expected: readonly Revocation[]) => {
    const hasArrived = await waitUntil(() => expected.every((each) => node.revocations?.has(each)))
    if (!hasArrived) return undefined
    const users = new Set(expected.map(({ user }) => user))
    const [isSaved] = await Promise.all([
      node.saveRevocations?.(),
      server.whenConfirmed(),
      publishesInFlight.whenEnded(users),
    ])
    return { isSaved, aheadMs: authenticator?.signerAheadMs ?? 0 }
  }
  const startSurvey = surveys.define('revoked', confirm, true)
  const confirmations = new ConfirmationQueue('revocation')

  /** Stores revocations and confirms them. Resolves with the replies, or with undefined after it has refused the request. */
  const store = async (
    request: HttpRequest,
    expected: readonly Revocation[],
    call: string | undefined,
    onStored = () => {},
  ) => {
    const signed = expected.map((each) => withCaller(each, request.identity, node.revocations))
    const messages = signed.map((each) => toKeyedMessage(each, call))
    const outcome = await publishChange(node, messages)
    if (!outcome.ok) return void request.refuse(createErrorResponse(outcome.code, outcome.reason, outcome))

    // After a retry, confirm what the first attempt or a later request has stored.
    const revocations = expected.map((each, i) => {
      const stored = outcome.duplicates[i] ? node.revocations?.current(each) : undefined
      return stored ? { ...each, atMs: stored.atMs, untilMs: stored.untilMs } : each
    })
    if (!outcome.duplicates[0]) onStored()

    const replies = await confirmations.run(request.principal, () => startSurvey(revocations))
    if (!replies) request.refuse(createUnconfirmedError('revocation'))
    return replies
  }

  /**
   * Stores and confirms revocations, and responds. Any process may have seen tokens that are dated ahead, so only the
   * confirmation tells how far the revocations must reach. If that is further, they are stored again with a later time.
   */
  const revoke = async (
    request: HttpRequest,
    expected: readonly Revocation[],
    call: string | undefined,
    wallMs: number,
  ) => {
    let replies = await store(request, expected, call, () => log(request, expected))
    const aheadMs = Math.max(0, ...(replies?.values ?? []).map((value) => value?.aheadMs ?? 0))
    const tokens = expected.filter(({ kind }) => kind === 'tokens')
    // The lift of a ban revokes no tokens. Every node would confirm an empty change, even a node that lacks the lift.
    if (aheadMs > 0 && tokens.length > 0) {
      const { revocations = missing(), tokenLimits = missing() } = node
      const extended = tokens.map((each) => revocations.create(each, wallMs, { ...tokenLimits, aheadMs }))
      replies = await store(request, extended, call && `${call} ahead`)
    }
    if (replies) respondWithCoverage(request, await outwaitLeases(replies))
  }

  const handle = (request: HttpRequest, body: JsonReader): void => {
    if (!authenticator) refuse('this node runs without --auth, so it has no users')
    const given = fields.readBody(body, undefined)
    const users = checkUsers(given)
    const targets = checkTargets(given, request)
    if (users.length * targets.length > maxRevocationsPerRequest)
      refuse(`at most ${maxRevocationsPerRequest} users at a time, counting a user once for each channel and pattern`)

    const { ban, key } = given
    const { tenant, identity, context } = request
    const call =
      key === undefined ? undefined : JSON.stringify([identity.publisher, checkKey(key, context.options), ban])
    const { revocations = missing(), tokenLimits = missing(), checkedWallMs = Date.now() } = node
    const tokens = users.flatMap((user) =>
      targets.map((target) => revocations.create({ tenant, user, target }, checkedWallMs, tokenLimits)),
    )
    const expected = ban === undefined ? tokens : tokens.flatMap((each) => applyBan(each, ban, call, revocations))
    revoke(request, expected, call, checkedWallMs).catch((error) => request.fail(error))
  }

  return { path: '/{tenant}/bus/revoke', methods: ['POST'], permission: 'revoke', bodyLimit: 'maxBatchBytes', handle }
}

/**
 * Lists the revocations that are in effect at this node. The generator yields after each revocation, so that a long
 * scan does not block the event loop.
 */
export function* listRevocations(node: NodeHandle, name: string, filter: Filter): Generator<void, RevocationList> {
  const revocations: RevocationList['revocations'][number][] = []
  let total = 0
  for (const revocation of node.revocations?.all() ?? []) {
    yield
    if (revocation.untilMs <= Date.now() || !matches(revocation, filter)) continue
    total++
    if (total > filter.limit) continue

    const { kind, user, tenant, target, atMs, untilMs } = revocation
    const isForever = untilMs - atMs >= revocationLimits.maxDurationMs
    const until = isForever ? undefined : new Date(untilMs).toISOString()
    const names = target && { [isPatternName(target) ? 'pattern' : 'channel']: plainName(target) }
    revocations.push({ kind, user, tenant, ...names, time: new Date(atMs).toISOString(), until })
  }
  return { node: name, total, revocations }
}

/** True if a revocation passes the filter. One for all tenants matches any tenant. */
const matches = ({ user, tenant, target }: Revocation, filter: Filter): boolean => {
  const isInTenant = tenant === allTenants || tenant === (filter.tenant ?? tenant)
  const isOfChannel = filter.channel === undefined || filter.channel === plainName(target ?? '')
  return isInTenant && isOfChannel && user === (filter.user ?? user)
}
