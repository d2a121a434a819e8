// The route that purges channels. It publishes the markers (`core/channels/purges.ts`), and asks every process whether
// it has them. A process that has a marker serves none of its messages, even while it is still removing them.
import { hash } from 'node:crypto'
import { isPresenceName, patternName, plainName } from '../../core/channels/names.js'
import { purgeLimits, toMarkers } from '../../core/channels/purges.js'
import { createErrorResponse } from '../http/errors.js'
import { checkChannel, checkKey } from '../http/names.js'
import type { HttpRequest, Route } from '../http/request.js'
import type { HttpServer } from '../http/server.js'
import { Fields, readList, readString, refuse } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import { FairQueue } from '../runtime/fair-queue.js'
import {
  ConfirmationQueue,
  createUnconfirmedError,
  outwaitLeases,
  publishChange,
  respondWithCoverage,
  waitUntil,
} from './confirmation.js'
import type { Surveys } from './inspect/surveys.js'

/** The limits on purges whose messages this process is removing. One caller gets at most half of each count. */
export const removalLimits = {
  maxRunning: 4,
  /** The number of purges that may be running or waiting. */
  maxQueued: 1000,
  /** How long a purge may wait for its turn before it is refused. */
  waitMs: 2000,
}

const busy = createErrorResponse('too_many_requests', 'earlier purges are still running: retry later')

const fields = new Fields<{ channels: readonly string[]; patterns: readonly string[]; key: string }, undefined>({
  channels: (reader) => readList(reader, 'channels', () => readString(reader, 'a channel')),
  patterns: (reader) => readList(reader, 'patterns', () => readString(reader, 'a pattern')),
  key: (reader) => readString(reader, 'key'),
})

/**
 * Returns the channels and patterns as one list for the core. Throws NodeError unless the caller may purge them all.
 */
const checkNames = (request: HttpRequest, channels: readonly string[], patterns: readonly string[]): string[] => {
  const names = [...new Set([...channels, ...patterns.map(patternName)])]
  if (names.length === 0 || names.length > purgeLimits.names)
    refuse(`a purge needs 1 to ${purgeLimits.names} channels or patterns`)
  if (!patterns.every((pattern) => /^[^*]*\*$/.test(pattern)))
    refuse('a pattern to purge must end in its only *, such as user:42:*')
  // The names of channels and tenants are taken literally. So a wildcard there would remove nothing, and the purge
  // would still be confirmed.
  if (channels.some((name) => name.includes('*'))) refuse('a channel to purge must not contain *: pass it as a pattern')
  if (request.tenant.includes('*')) refuse('a purge applies to one tenant, without *: repeat it for each tenant')

  for (const name of [...channels, ...patterns]) {
    checkChannel(name, request.context.options)
    if (isPresenceName(name)) refuse('a presence room cannot be purged: revoke the user, who then leaves the room')
    // A pattern is checked like a channel name. That is enough: a permission that matches the text `user:42:*` also
    // matches every channel that begins with `user:42:`.
    request.identity.checkPublish?.(name, request.tenant)
  }
  return names
}

/** The survey that confirms a purge: does a process have these markers, or later ones? */
interface PurgeQuery {
  readonly tenant: string
  /** The Lamport time of the marker of each channel or pattern. */
  readonly times: readonly (readonly [name: string, time: number])[]
}

/** Returns the route `POST /{tenant}/bus/purge`, and registers the survey that confirms a purge. */
export const purgeRoute = (server: HttpServer, surveys: Surveys): Route => {
  const { node } = server.context

  const hasMarkers = ({ tenant, times }: PurgeQuery): boolean => {
    const purges = node.purgesOf?.(tenant)
    // A node on JetStream that does not have the tenant open reads the markers when it loads the tenant.
    if (!purges) return true
    return times.every(([name, time]) => purges.timeOf(tenant, name) >= time)
  }
  const confirm = async (query: PurgeQuery) => {
    // Without an open tenant, a node sees no markers, but may remember ephemeral messages.
    const { tenant, times } = query
    if (!node.purgesOf?.(tenant)) node.step({ type: 'eraseValues', tenant, channels: times.map(([name]) => name) })
    const hasArrived = await waitUntil(() => hasMarkers(query))
    if (!hasArrived) return undefined
    return { isSaved: await node.stateFile?.flush() }
  }
  const startSurvey = surveys.define('purged', confirm, true)
  const confirmations = new ConfirmationQueue('purge')
  const removals = new FairQueue(removalLimits.maxRunning, removalLimits.maxQueued)

  /**
   * Publishes the markers, and waits for this node to remove their messages. Without that backpressure, a caller could
   * repeat a large purge so fast that it never ends at any node. Resolves with the error response, if there is one.
   */
  const remove = async (request: HttpRequest, channels: readonly string[], key: string | undefined) => {
    const { tenant, identity } = request
    const keyOf = key === undefined ? undefined : (text: string) => hash('sha256', `${key}\0${text}`, 'base64url')
    const markers = toMarkers({ tenant, channels }, identity.publisher, keyOf)
    const outcome = await publishChange(node, markers, request.memoryPrincipal)
    if (!outcome.ok) return createErrorResponse(outcome.code, outcome.reason, outcome)
    if (outcome.duplicates.includes(false)) {
      const names = channels.map(plainName).join(' ')
      node.report({ event: 'purged', detail: { tenant, names, by: identity.user } })
    }

    await waitUntil(() => !node.purgesOf?.(tenant)?.isRemoving({ tenant, channels }))
    return undefined
  }

  /** Removes the messages when it is this caller's turn, asks all processes to confirm that, and responds. */
  const purge = async (request: HttpRequest, channels: readonly string[], key: string | undefined): Promise<void> => {
    const { tenant, principal } = request
    const signal = AbortSignal.timeout(removalLimits.waitMs)
    const removal = removals.run([principal], signal, () => remove(request, channels, key))
    const error = await removal.catch(() => busy)
    if (error) return request.refuse(error)

    const purges = node.purgesOf?.(tenant)
    const times = channels.map((name) => [name, purges?.timeOf(tenant, name) ?? 0] as const)
    const replies = await confirmations.run(principal, () => startSurvey({ tenant, times }))
    if (!replies) return request.refuse(createUnconfirmedError('purge'))
    // A dead member of a mesh stays missing, because its state file may hold purged values.
    const isOnJetStream = node.status().log?.kind === 'jetstream'
    respondWithCoverage(request, isOnJetStream ? await outwaitLeases(replies) : replies)
  }

  const handle = (request: HttpRequest, body: JsonReader): void => {
    const { channels = [], patterns = [], key } = fields.readBody(body, undefined)
    if (key !== undefined) checkKey(key, request.context.options)
    const names = checkNames(request, channels, patterns)
    purge(request, names, key).catch((error) => request.fail(error))
  }

  return { path: '/{tenant}/bus/purge', methods: ['POST'], permission: 'purge', bodyLimit: 'maxMessageBytes', handle }
}
