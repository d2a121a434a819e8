// Implements `/top`, which ranks channels, tenants and users by message rate, retained bytes or subscribers.
//
// Statistics are collected only while a query runs: it counts newly committed messages for one second, and scans the
// channels and clients in short time slices. The query has two rounds. First, each process reports its own top entries.
// Then all processes report their values for the entries that will be shown, so that those totals are complete.

import { setTimeout as sleep } from 'node:timers/promises'
import { type Channel, SharedChannels } from '../../../core/channels/channel.js'
import { Glob } from '../../../core/channels/glob.js'
import { isMarkerName, isPatternName, kindOf, namesIn } from '../../../core/channels/names.js'
import type { Entry } from '../../../core/log/record-store.js'
import type { Channels } from '../../../core/retention/channels.js'
import { type Top, type TopRow, type TopRows, topKinds, type topOrders } from '../../../shared/inspection.js'
import type { HttpServer } from '../../http/server.js'
import { type Filter, visitClients } from './clients.js'
import type { Surveys } from './surveys.js'

/** In place of the name of the only node that counts messages, this makes all nodes count them. */
const allNodes = ''

const sampleMs = 1000

export interface TopQuery extends Filter {
  readonly sort: (typeof topOrders)[number]
  /**
   * The channels, tenants or users for which a process must report statistics, even if they are not among that
   * process's top entries.
   */
  readonly wanted?: TopRows
}

const forEachKind = <T>(create: (kind: keyof TopRows) => T): Record<keyof TopRows, T> =>
  Object.fromEntries(topKinds.map((kind) => [kind, create(kind)])) as Record<keyof TopRows, T>

const keyOf = (tenant: string, name: string): string => `${tenant}\0${name}`

/**
 * Accumulates the statistics for one `/top` ranking, with one row per channel, tenant or user. A finished row is kept
 * only if it ranks among the highest or was explicitly requested.
 */
class Ranking {
  readonly open = new Map<string, TopRow>()
  readonly #largest: TopRow[] = []
  readonly #requested: Map<string, TopRow | undefined>

  constructor(
    private readonly query: TopQuery,
    requested: readonly TopRow[] = [],
  ) {
    this.#requested = new Map(requested.map(({ tenant, name }) => [keyOf(tenant, name), undefined]))
  }

  /** Returns the open row with this tenant and name, and creates it if necessary. */
  getOrCreateRow(tenant: string, name = ''): TopRow {
    const key = keyOf(tenant, name)
    const row = this.open.get(key) ?? { tenant, name, rate: 0, messages: 0, bytes: 0, subscribers: 0 }
    this.open.set(key, row)
    return row
  }

  /**
   * Closes a row whose counts are complete, and inserts it into the ranking if it is among the `limit` highest. Ties
   * are broken by bytes, and then by subscribers.
   */
  finish(row: TopRow): void {
    const { sort, limit } = this.query
    const key = keyOf(row.tenant, row.name)
    this.open.delete(key)
    if (this.#requested.has(key)) this.#requested.set(key, row)

    const staysAhead = (other: TopRow): boolean => {
      if (other[sort] !== row[sort]) return other[sort] > row[sort]
      if (other.bytes !== row.bytes) return other.bytes > row.bytes
      return other.subscribers >= row.subscribers
    }
    const index = this.#largest.findLastIndex(staysAhead) + 1
    if (index < limit) this.#largest.splice(index, 0, row)
    if (this.#largest.length > limit) this.#largest.pop()
  }

  get rows(): readonly TopRow[] {
    return [...new Set([...this.#largest, ...this.#requested.values()])].filter((row) => row !== undefined)
  }
}

/**
 * Collects one process's statistics for one `/top` query. The generator methods yield often, so that a long scan does
 * not block the event loop.
 */
class TopCollector {
  readonly #rankings: Record<keyof TopRows, Ranking>
  readonly #glob: Glob

  constructor(
    private readonly stores: readonly Channels[],
    private readonly query: TopQuery,
  ) {
    this.#rankings = forEachKind((kind) => new Ranking(query, query.wanted?.[kind]))
    this.#glob = new Glob(query.channel ?? '*')
  }

  /** True if this is an ordinary channel of a public tenant, and passes the query's filter. */
  #matches(tenant: string, name: string): boolean {
    if (kindOf(tenant) !== 'public' || isPatternName(name) || isMarkerName(name)) return false
    return (this.query.tenant ?? tenant) === tenant && this.#glob.matches(name)
  }

  /**
   * Returns the two rows of the `/top` statistics in which a user's activity is counted: the total of the user's
   * tenant, and the user's own total.
   */
  #getUserRows(tenant: string, user: string | undefined): readonly TopRow[] {
    return [this.#rankings.tenants.getOrCreateRow(tenant), this.#rankings.users.getOrCreateRow(tenant, user)]
  }

  /** Counts the messages that are committed during `sampleMs`, for each channel, tenant and user. */
  async sampleRates(): Promise<void> {
    const tap = ({ tenant, channel, publisher }: Entry): void => {
      const names = namesIn(channel).filter((name) => this.#matches(tenant, name))
      for (const name of names) this.#rankings.channels.getOrCreateRow(tenant, name).rate++
      if (names.length === 0) return
      for (const row of this.#getUserRows(tenant, publisher)) row.rate++
    }
    for (const store of this.stores) store.taps.push(tap)
    await sleep(sampleMs)
    for (const { taps } of this.stores) taps.splice(taps.indexOf(tap), 1)
  }

  /** Counts the retained messages and their bytes for each channel, tenant and user, and returns the rankings. */
  *countMessages(): Generator<void, TopRows> {
    // A message that was published to several channels is counted once for each channel, but only once in the totals of
    // its tenant and of its publisher.
    const countedShared = new Set<unknown>()
    for (const store of this.stores)
      for (const { tenant, name, ring } of store.all()) {
        yield
        if (ring.length === 0 || !this.#matches(tenant, name)) continue
        const channelRow = this.#rankings.channels.getOrCreateRow(tenant, name)
        for (let i = 0; i < ring.length; i++) {
          const { size, publisher, channelRef } = ring.at(i) as Entry
          const rows = countedShared.has(channelRef)
            ? [channelRow]
            : [channelRow, ...this.#getUserRows(tenant, publisher)]
          for (const row of rows) {
            row.messages++
            row.bytes += size
          }
          if (channelRef instanceof SharedChannels) countedShared.add(channelRef)
          yield
        }
        this.#rankings.channels.finish(channelRow)
      }
    return yield* this.#finish()
  }

  /**
   * Counts the subscribers of each channel, and the connected clients of each tenant and user. Returns the rankings.
   */
  *countSubscribers(server: HttpServer): Generator<void, TopRows> {
    const { channels } = this.#rankings
    for (const store of this.stores)
      for (const channel of store.all()) {
        const subscribers = countChannelSubscribers(channel)
        if (subscribers > 0 && this.#matches(channel.tenant, channel.name)) {
          const row = channels.getOrCreateRow(channel.tenant, channel.name)
          row.subscribers = subscribers
          channels.finish(row)
        }
        yield
      }
    yield* visitClients(server, this.query, ({ request }) => {
      for (const row of this.#getUserRows(request.tenant, request.identity.publisher)) row.subscribers++
    })
    return yield* this.#finish()
  }

  /** Closes all rows that are still open, and returns the rankings. */
  *#finish(): Generator<void, TopRows> {
    for (const ranking of Object.values(this.#rankings)) {
      for (const row of ranking.open.values()) {
        ranking.finish(row)
        yield
      }
    }
    return forEachKind((kind) => this.#rankings[kind].rows)
  }
}

/** Counts the subscribers of a channel, including those of the patterns that match it. */
const countChannelSubscribers = ({ subscribers, patterns }: Channel): number =>
  patterns.reduce((sum, pattern) => sum + pattern.subscribers.length, subscribers.length)

/**
 * Merges the rows of several processes. Subscriber counts are summed. For message statistics the maximum is used,
 * because the processes hold replicas of the same messages.
 */
const combine = (query: TopQuery, parts: readonly TopRows[]): TopRows =>
  forEachKind((kind) => {
    const ranking = new Ranking(query)
    for (const part of parts.flatMap((each) => each[kind])) {
      const row = ranking.getOrCreateRow(part.tenant, part.name)
      row.subscribers += part.subscribers
      for (const figure of ['rate', 'messages', 'bytes'] as const) row[figure] = Math.max(row[figure], part[figure])
    }
    for (const row of ranking.open.values()) ranking.finish(row)
    return ranking.rows
  })

/**
 * Registers the handlers for the cluster-wide queries that collect channel, tenant and user statistics, and returns the
 * function that serves `/top`.
 */
export const defineTop = (
  surveys: Surveys,
  server: HttpServer,
  stores: () => readonly Channels[],
): ((query: TopQuery) => Promise<Top>) => {
  const { workQueue, node } = server.context
  const surveySubscribers = surveys.define('subscribers', (query: TopQuery) =>
    workQueue.complete(new TopCollector(stores(), query).countSubscribers(server)),
  )
  const surveyMessages = surveys.define('messages', async (query: TopQuery & { readonly only: string }) => {
    if (query.only !== allNodes && query.only !== surveys.ownName) return forEachKind(() => [])
    const census = new TopCollector(stores(), query)
    await census.sampleRates()
    return workQueue.complete(census.countMessages())
  })
  return async (query) => {
    const first = await surveySubscribers(query)
    // Decide which nodes count messages. In a mesh cluster, each ready node has all messages, so this node counts
    // alone. On JetStream, a node has only the messages of the tenants that it has opened, so all nodes must count.
    const only = node.ready && node.status().log.kind === 'mesh' ? surveys.ownName : allNodes
    const messages = await surveyMessages({ ...query, only, wanted: combine(query, first.values) }, first)
    const wanted = combine(query, [...first.values, ...messages.values])
    const last = await surveySubscribers({ ...query, wanted }, first)
    const missing = [...new Set([...messages.missing, ...last.missing])]
    const answered = last.answered.filter((name) => !missing.includes(name))
    return { answered, missing, ...combine(query, [...messages.values, ...last.values]) }
  }
}
