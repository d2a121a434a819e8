// The routes of occupancy: a query for some channels and users, and a long poll that watches for changes. Both read
// only this process's copy of the cluster's occupancy. core/occupancy/README.md explains the watch protocol.

import type { Scope } from '../../../core/occupancy/leases.js'
import { bucketCount, type OccupancyTable } from '../../../core/occupancy/table.js'
import { NodeError } from '../../../shared/errors.js'
import { checkReady } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import { readUser } from '../../http/names.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { json } from '../../http/response.js'
import { Fields, readList, readSeconds, readString, refuse } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { toByteString } from '../../json/to-byte-string.js'
import { clock } from '../../runtime/clock.js'
import { checkPattern, clampWaitMs, readChannels } from '../subscribing.js'

/** Stands for the revision of a pass that has not happened. Every bucket has changed since. */
const noRevision = -1

/**
 * - `maxNames`: the channels and users in one query.
 * - `checkMs`: the interval at which a waiting watch looks for changes.
 * - `maxWorkPerTurn`: the names that a watch examines before it responds, or lets other requests run.
 */
export const occupancyLimits = { maxNames: 1000, checkMs: 200, maxWorkPerTurn: 5000 }

const tooMany = `at most ${occupancyLimits.maxNames} channels and users: split the query`

const queryFields = new Fields({
  channels: readChannels,
  users: (reader: JsonReader) =>
    readList(reader, 'users', (index) => (index < occupancyLimits.maxNames ? readUser(reader) : refuse(tooMany))),
})

const watchFields = new Fields({
  kind: (reader: JsonReader) => readString(reader, 'kind'),
  pattern: (reader: JsonReader, options: HttpOptions) => checkPattern(readString(reader, 'pattern'), options),
  cursor: (reader: JsonReader) => readString(reader, 'cursor'),
  timeout: (reader: JsonReader) => readSeconds(reader, 'timeout'),
})

const respond = (request: HttpRequest, body: object): void =>
  request.respond(200, json, toByteString(JSON.stringify(body)))

/** Returns the routes that query and watch occupancy. `hasUsers` is false for a node without authentication. */
export const occupancyRoutes = (hasUsers: boolean): readonly Route[] => {
  /**
   * Returns this node's occupancy table. Throws NodeError if the client may not see these channels, or if the node does
   * not track the channels or users that the client asks about.
   */
  const authorize = (request: HttpRequest, channels: readonly string[], wantsUsers: boolean): OccupancyTable => {
    const { node, authenticator } = request.context
    try {
      for (const channel of channels) request.identity.checkOccupancy?.(channel, request.tenant)
    } catch (error) {
      request.deny('occupancy', error, channels)
    }
    if (authenticator) request.reportAccess('occupancy', channels)

    const untracked = channels.find((channel) => !node.occupancy?.tracks(channel))
    if (untracked)
      refuse(`"${untracked}" is not tracked: start all nodes with a --track-channels pattern that covers it`)
    if (wantsUsers && !node.occupancy?.tracksUsers) refuse('users are not tracked: start all nodes with --track-users')
    if (wantsUsers && !hasUsers) refuse('this node runs without --auth, so it has no users')
    return node.occupancy?.table ?? refuse('nothing is tracked: start all nodes with --track-channels or --track-users')
  }

  /** Responds with the number of subscribers of each requested channel, and whether each requested user is online. */
  const query: Route['handle'] = (request, body) => {
    const { tenant, context } = request
    const { channels = [], users = [] } = queryFields.readBody(body, context.options)
    if (channels.length + users.length > occupancyLimits.maxNames) refuse(tooMany)
    const table = authorize(request, channels, users.length > 0)

    // A count of 0 is reported only if the table is known to be complete. Otherwise a subscriber may be missing from
    // it.
    const isCertain = table.isCertain(clock.now().ms) && !context.node.health?.hasTrackingMismatch
    const lookUp = (scope: Scope, names: readonly string[], format: (count: number) => unknown): object =>
      Object.fromEntries(
        names.map((name) => {
          const count = table.count(scope, name)
          const isKnown = count !== undefined && (count > 0 || isCertain)
          return [name, isKnown ? format(count) : 'unknown']
        }),
      )
    respond(request, {
      channels: lookUp(`channels:${tenant}`, channels, (count) => count),
      users: lookUp(`users:${tenant}`, users, (count) => (count > 0 ? 'online' : 'offline')),
    })
  }

  /** Starts a long poll for changes in the occupancy of the channels or users that match a pattern. */
  const watch: Route['handle'] = (request, body) => {
    const { options } = request.context
    const { kind, pattern = '*', cursor, timeout } = watchFields.readBody(body, options)
    if (kind !== 'channels' && kind !== 'users') return refuse('kind must be "channels" or "users"')
    const table = authorize(request, kind === 'channels' ? [pattern] : [], kind === 'users')

    const requestedMs = timeout === undefined ? options.pollTimeoutMs : timeout * 1000
    const waitMs = Math.min(requestedMs, options.longPollTimeoutMs)
    const untilMs = clock.now().ms + clampWaitMs(waitMs, request.identity)
    new Watch(request, table, `${kind}:${request.tenant}`, pattern, parseWatchCursor(cursor), untilMs).check()
  }

  const route = { methods: ['POST'], permission: 'occupancy', bodyLimit: 'maxBatchBytes' } as const
  return [
    { ...route, path: '/{tenant}/bus/occupancy', handle: query },
    { ...route, path: '/{tenant}/bus/occupancy/watch', handle: watch },
  ]
}

/** The state of a watcher. The client sends it with each poll, so any node can continue the watch. */
interface WatchCursor {
  /** The `OccupancyTable.version` of the last response, or 0 before the first. */
  readonly version: number
  /** The bucket at which the comparison continues. */
  next: number
  /** The digest of each bucket as it was last sent, plus 1 if that response was not `complete`. */
  readonly digests: Int32Array
}

/**
 * Parses a watch cursor. Its text is `version.next`, followed by `.bucket.digest` for each digest that is not 0, with
 * all numbers in base 36. Empty text starts a new watch. Throws NodeError for invalid text.
 */
const parseWatchCursor = (text = ''): WatchCursor => {
  const parts = (text || '0.0').split('.', 2 + 2 * bucketCount)
  const [version = 0, next = bucketCount, ...pairs] = parts.map((part) => Number.parseInt(part, 36))
  if (next >= bucketCount || !parts.every((part) => /^[0-9a-z]{1,12}$/.test(part)))
    throw new NodeError('bad_cursor', 'the cursor is invalid: send the one from the last response, unchanged')

  const digests = new Int32Array(bucketCount)
  for (let i = 0; i < pairs.length; i += 2) digests[pairs[i] ?? 0] = pairs[i + 1] ?? 0
  return { version, next, digests }
}

/** Formats a watch cursor as the text that `parseWatchCursor` reads. */
const formatWatchCursor = ({ version, next, digests }: WatchCursor): string => {
  const pairs = [...digests].flatMap((digest, index) => (digest === 0 ? [] : [index, digest >>> 0]))
  return [version, next, ...pairs].map((number) => number.toString(36)).join('.')
}

/** One long poll of a watcher. It responds with the buckets whose digests differ from those in the cursor. */
class Watch {
  #timer: NodeJS.Timeout | undefined
  /** True if the watcher waits for the first response, or for the rest of a long one. */
  readonly #isCatchingUp: boolean
  /** The table's revision at the start of the previous pass over all buckets, and of the current pass. */
  #revisions = { previous: noRevision, current: noRevision }

  constructor(
    private readonly request: HttpRequest,
    private readonly table: OccupancyTable,
    private readonly scope: Scope,
    private readonly pattern: string,
    private readonly cursor: WatchCursor,
    private readonly untilMs: number,
  ) {
    const isFirstPoll = cursor.version === 0
    this.#isCatchingUp = isFirstPoll || cursor.next > 0
    request.waiter = { close: () => clearTimeout(this.#timer) }
  }

  /** Looks for changes, and responds if there are any or the poll's time is up. Otherwise schedules the next check. */
  check(): void {
    const { request, table, cursor } = this
    const { ms } = clock.now()
    const isDue = ms >= this.untilMs
    // Wait while this node's table is older than the table of the node that the watcher has polled before. A response
    // from the older table would undo changes that the watcher has already received.
    const mayCompare = table.isCurrent(ms) && (isDue || table.version >= cursor.version)
    try {
      checkReady(request.context.node)
      // The watcher may have been removed from a channel while it waited.
      if (this.scope.startsWith('channels:')) request.identity.checkOccupancy?.(this.pattern, request.tenant)
      if (mayCompare) this.#compare(ms, isDue)
      else if (isDue) throw new NodeError('not_ready', "this node's occupancy is not up to date")
    } catch (error) {
      request.fail(error)
    }
    if (request.hasResponded) return

    // Continue an unfinished pass over the buckets immediately. Otherwise wait for changes.
    const isMidPass = mayCompare && cursor.next > 0
    const again = (): void => request.context.workQueue.defer(() => this.check(), request.principal)
    this.#timer = setTimeout(again, isMidPass ? 0 : occupancyLimits.checkMs)
  }

  /**
   * Compares the table's buckets with the digests in the cursor, from bucket `cursor.next` on, until all are done or
   * `maxWorkPerTurn` is used up. Responds if a bucket has changed. After the last bucket, it also responds if the
   * poll's time is up (`isDue`) or the watcher is catching up.
   */
  #compare(nowMs: number, isDue: boolean): void {
    const { request, table, scope, pattern, cursor } = this
    const complete = table.isSettled(nowMs) && !request.context.node.health?.hasTrackingMismatch
    const buckets: object[] = []
    table.work = 0
    if (cursor.next === 0) this.#revisions = { previous: this.#revisions.current, current: table.revision }

    do {
      const id = cursor.next
      cursor.next = (id + 1) % bucketCount
      // An odd digest marks a bucket that was last sent in an incomplete response. See `WatchCursor.digests`.
      const wasComplete = (cursor.digests[id] ?? 0) % 2 === 0
      if (wasComplete && table.isUnchanged(scope, id, this.#revisions.previous)) continue

      const digest = table.digest(scope, id, pattern)
      const markedDigest = complete ? digest : digest + 1
      if (cursor.digests[id] === digest || cursor.digests[id] === markedDigest) continue
      cursor.digests[id] = markedDigest
      buckets.push({ id, ...table.list(scope, id, pattern) })
    } while (cursor.next > 0 && table.work < occupancyLimits.maxWorkPerTurn)

    const more = cursor.next > 0
    const mustRespond = !more && (isDue || this.#isCatchingUp)
    if (buckets.length > 0 || mustRespond)
      respond(request, { buckets, complete, more, cursor: formatWatchCursor({ ...cursor, version: table.version }) })
  }
}
