// How tenants and channels map to JetStream streams and subjects, and the requests that find, create and write to a
// stream.

import { createHash } from 'node:crypto'
import type { ApiError, StreamConfig, StreamInfo } from '@nats-io/jetstream'
import type { Msg } from '@nats-io/transport-node'
import {
  describeTenant,
  isJoined,
  isMarkerName,
  kindOf,
  markerName,
  revocationTenant,
  valueTenantOf,
} from '../../../core/channels/names.js'
import { longestAgeMs, longestValueLifetimeMs } from '../../../core/channels/retention-rules.js'
import { revocationLimits } from '../../../core/channels/revocations.js'
import {
  hasHoles,
  type JetStreamBatch,
  type JetStreamDescription,
  type LogRequest,
  markerAgeMsOf,
  type TenantEvent,
} from '../../../core/jetstream-messages.js'
import { createJetStreamId, type NodeId } from '../../../core/log/node-id.js'
import { getErrorMessage } from '../../../shared/error-message.js'
import { encodeBatch } from './codec.js'
import {
  checkVersion,
  isFull,
  isPermanent,
  type JetStreamOptions,
  type NatsAccess,
  nanosPerMs,
  requestMs,
} from './nats.js'
import { chooseReplicas } from './replicas.js'

/**
 * Matches the names that can appear unchanged in a JetStream stream name or subject. Other names are encoded, with a
 * leading underscore.
 */
const plain = /^[A-Za-z0-9-][A-Za-z0-9_-]{0,63}$/
/**
 * The maximum length of an encoded name. NATS uses the JetStream stream name as a directory name, which is limited to
 * 255 bytes.
 */
const maxEncoded = 160

/**
 * Encodes a name for use in a subject or JetStream stream name. A plain name stays as it is. Any other name becomes `_`
 * and its base64url form or, if that is too long, `__` and its hash.
 */
const encodeToken = (name: string): string => {
  if (plain.test(name)) return name
  const text = Buffer.from(name).toString('base64url')
  return text.length <= maxEncoded ? `_${text}` : `__${createHash('sha256').update(name).digest('base64url')}`
}

export const formatStreamName = (prefix: string, tenant: string): string => `${prefix}_${encodeToken(tenant)}`

/**
 * Returns the NATS subject under which a channel's messages are stored. Without a channel, it returns the shared
 * subject for batches that span several channels. Such a batch cannot be split by channel, because it must be one NATS
 * message to be stored atomically.
 */
export const formatSubject = (prefix: string, tenant: string, channel?: string): string =>
  `${prefix}.db.${encodeToken(tenant)}.${channel === undefined ? '_' : encodeToken(channel)}`

export const formatSubjectFilter = (prefix: string, tenant: string): string => `${prefix}.db.${encodeToken(tenant)}.*`

/**
 * Returns the channel of a batch if all of its messages have the same one, and otherwise undefined. Also returns
 * undefined for presence leases, because they are never looked up by channel. The markers of all purges share one name.
 */
const channelOf = ({ messages }: JetStreamBatch): string | undefined => {
  const [{ tenant = '', channel = '' } = {}] = messages
  if (isMarkerName(channel)) return markerName('')
  const isAlone = !isJoined(channel) && messages.every((message) => message.channel === channel)
  return isAlone && kindOf(tenant) !== 'leases' ? channel : undefined
}

/** Returns the subject on which nodes announce themselves. */
export const formatAnnouncementSubject = (prefix: string): string => `${prefix}.nodes`

export const formatEphemeralSubject = (prefix: string): string => `${prefix}.ephemeral`

/** Returns the NATS subject for survey queries, or the subject for survey replies to the node `to`. */
export const formatSurveySubject = (prefix: string, to = 'all'): string => `${prefix}.survey.${encodeToken(to)}`

/**
 * Returns the id of a JetStream stream. The id includes the creation time, so a stream that was deleted and recreated
 * has a different id.
 */
const createStreamId = (name: string, created: string): NodeId => {
  const digest = createHash('sha256').update(`${name}\n${created}`).digest()
  return createJetStreamId(Date.parse(created), digest.readUIntBE(0, 6) % 2 ** 36)
}

/**
 * Returns the creation time that identifies a JetStream stream. NATS may report another time after a restart (see
 * `test/findings/nats-stream-creation-time-changes.sh`), so nodes copy the first one into the stream's description. A stream
 * that never had a message may carry the description of a deleted stream, so its description is ignored.
 */
const createdOf = ({ config, created, state }: Pick<StreamInfo, 'config' | 'created' | 'state'>): string => {
  const recorded = /, created (\S+Z)$/.exec(config.description ?? '')?.[1]
  const hasHadMessages = state.last_seq > 0
  return recorded && hasHadMessages ? recorded : String(created)
}

/** The interval at which a request for a JetStream stream's info is repeated while the stream has no leader. */
const repeatMs = 200

/**
 * Returns the JetStream stream of a tenant. A missing stream is created if `creates` is true, and otherwise the result
 * is undefined. Rejects if the stream does not elect a leader in time.
 */
export const openStream = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, creates }: { readonly tenant: string; readonly creates: boolean },
): Promise<JetStreamDescription | undefined> => {
  const name = formatStreamName(options.jetstreamPrefix, tenant)
  const subjects = formatSubjectFilter(options.jetstreamPrefix, tenant)
  const markers = formatSubject(options.jetstreamPrefix, tenant, markerName(''))
  const found = await fetchInfoFromLeader(access, name, markers)
  const replicas = found?.config.num_replicas ?? chooseReplicas(access.connection, options.jetstreamReplicas)
  const unsafe = checkVersion(access.connection, replicas)
  if (unsafe) throw new Error(unsafe)

  if (!found && !creates) return undefined
  const info = found ?? (await create(access, options, tenant, replicas))
  if (info.config.subjects?.join() !== subjects)
    throw new Error(`the stream ${name} must have the subjects ${subjects}`)
  access.onOpened?.(info)

  // Record the creation time, and raise `max_age` to what this node's flags need. The next call retries a failure.
  const description = `Carillon: ${describeTenant(tenant)}, created ${createdOf(info)}`
  const { max_age: age } = info.config
  // A `max_age` of 0 means no limit, and stays as it is.
  const isUnlimited = !age
  const max_age = isUnlimited ? age : Math.max(age, ageMsOf(options, tenant) * nanosPerMs)
  const isOutdated = description !== info.config.description || max_age > age
  const mayUpdate = !access.denied?.has('$JS.API.STREAM.UPDATE.*')
  if (isOutdated && mayUpdate) {
    const updated = updateStream(access, info.config, { description, max_age }).catch(() => {})
    if (info.state.last_seq === 0) await updated
  }

  const stream = toDescription(info)
  // Find out whether the newest message was deleted, so that a node that loads the tenant does not wait for it.
  let lacksLast = false
  if (hasHoles(stream) && kindOf(tenant) !== 'values') {
    const last = await access.manager.streams.getMessage(name, { seq: stream.last })
    lacksLast = !last
  }
  // If another node has just created the JetStream stream, `create` returns it without markers, and this node reads
  // them itself.
  const hasMarkers = info.state.subjects?.[markers] !== undefined
  // The saved markers must outlast the messages that they hide, whoever has raised the age of those. The next call
  // retries a failure.
  if (hasMarkers && mayUpdate) {
    const values = formatStreamName(options.jetstreamPrefix, valueTenantOf(tenant))
    const raised = toDescription({ ...info, config: { ...info.config, max_age } })
    raiseAge(access, values, markerAgeMsOf(raised)).catch(() => {})
  }
  return { ...stream, lacksLast, hasMarkers }
}

/** Raises the maximum age of a JetStream stream to `ageMs`, unless it is higher or unlimited. */
const raiseAge = async (access: NatsAccess, name: string, ageMs: number): Promise<void> => {
  const { config } = await access.manager.streams.info(name)
  const max_age = Math.ceil(ageMs) * nanosPerMs
  if (config.max_age > 0 && config.max_age < max_age) await updateStream(access, config, { max_age })
}

/** Updates an existing JetStream stream, and logs it if the stream keeps its messages longer as a result. */
const updateStream = async (
  { manager, log }: NatsAccess,
  { name, max_age: previousAge }: StreamConfig,
  changes: Pick<StreamConfig, 'description' | 'max_age'>,
): Promise<void> => {
  await manager.streams.update(name, changes)
  const seconds = changes.max_age / nanosPerMs / 1000
  if (changes.max_age > previousAge) log?.({ event: 'jetstream_age_raised', detail: { stream: name, seconds } })
}

/** Returns for how long a tenant's JetStream stream must retain messages. */
const ageMsOf = (options: JetStreamOptions, tenant: string): number => {
  const { channelRetention, retentionSeconds, jetstreamRetentionSeconds, presenceTimeout } = options
  if (tenant === valueTenantOf(revocationTenant)) return revocationLimits.maxDurationMs
  if (kindOf(tenant) === 'values') return longestValueLifetimeMs(channelRetention)
  if (kindOf(tenant) === 'leases') return Math.ceil(2 * presenceTimeout * 1000)
  const retentionMs = Math.ceil((jetstreamRetentionSeconds || retentionSeconds) * 1000)
  if (kindOf(tenant) === 'revocations') return retentionMs
  // Add one retention period as a margin, because a Centrifugo client resumes from its last message, which may have
  // expired. Nodes deliver nothing from the margin, but read it to see that the client missed nothing.
  return Math.max(retentionMs, longestAgeMs(channelRetention)) + Math.ceil(retentionSeconds * 1000)
}

/**
 * Returns a JetStream stream's info as reported by its leader, or undefined if the stream does not exist. The request
 * is repeated, because NATS drops requests while it elects a leader. The info counts the messages of `subject`.
 */
export const fetchInfoFromLeader = async (
  { nats, manager }: NatsAccess,
  name: string,
  subject?: string,
): Promise<StreamInfo | undefined> => {
  const { JetStreamApiError, JetStreamApiCodes } = nats.jetstream
  const deadlineMs = performance.now() + requestMs
  let timer: NodeJS.Timeout | undefined
  try {
    return await new Promise<StreamInfo>((resolve, reject) => {
      const sendRequest = (): void => {
        if (performance.now() > deadlineMs) {
          reject(new Error('the stream has no leader that responds'))
          return
        }
        const query = subject ? { subjects_filter: subject } : {}
        manager.streams.info(name, query).then((info) => {
          if (hasLeader(info)) resolve(info)
        }, reject)
      }
      timer = setInterval(sendRequest, repeatMs)
      sendRequest()
    })
  } catch (error) {
    if (error instanceof JetStreamApiError && error.code === JetStreamApiCodes.StreamNotFound) return undefined
    throw error
  } finally {
    clearInterval(timer)
  }
}

const hasLeader = ({ config, cluster }: StreamInfo): boolean => config.num_replicas === 1 || Boolean(cluster?.leader)

/**
 * The size limit of a JetStream stream of presence leases, revocations or positions, as a fraction of the limit of a message
 * stream. It can be small, because only the latest lease of each room member matters, and revocations are saved as last
 * values.
 */
const leaseShare = 1 / 8

/**
 * Returns the retention limits of a new JetStream stream. A full stream of saved values refuses new ones, because
 * dropping the oldest would lift bans.
 */
const limitsOf = (options: JetStreamOptions, tenant: string): Partial<StreamConfig> => {
  const max_age = ageMsOf(options, tenant) * nanosPerMs
  const kind = kindOf(tenant)
  const isSmall = kind === 'values' ? tenant === valueTenantOf(revocationTenant) : kind !== 'public'
  const max_bytes = Math.ceil(options.jetstreamRetentionBytes * (isSmall ? leaseShare : 1))
  if (kind === 'values') return { max_age, max_bytes, max_msgs_per_subject: 1, discard: 'new' }
  return { max_age, max_bytes, duplicate_window: Math.min(max_age, options.duplicateWindowMs * nanosPerMs) }
}

/** The JetStream error codes for more than one replica on a single server, and for too few servers in a cluster. */
const notClusteredCode = 10074
const noPeersCode = 10005

/**
 * Creates a JetStream stream, and then fetches its info from the stream's leader. The response to the create request is
 * not used: if several nodes create the stream concurrently, that response may have the wrong creation time, which
 * would give a wrong stream id.
 */
const create = async (
  access: NatsAccess,
  options: JetStreamOptions,
  tenant: string,
  replicas: number,
): Promise<StreamInfo> => {
  const name = formatStreamName(options.jetstreamPrefix, tenant)
  let failure: unknown = new Error(`the stream ${name} is missing after it was created`)
  try {
    await access.manager.streams.add({
      name,
      subjects: [formatSubjectFilter(options.jetstreamPrefix, tenant)],
      retention: 'limits',
      discard: 'old',
      storage: options.jetstreamStorage,
      num_replicas: replicas,
      ...limitsOf(options, tenant),
    })
  } catch (error) {
    const code = error instanceof access.nats.jetstream.JetStreamApiError ? error.code : undefined
    const isAutomatic = options.jetstreamReplicas === 0
    if (isAutomatic && code === notClusteredCode) return await create(access, options, tenant, 1)

    const remedy = `${replicas} replicas need as many NATS servers that are up and below their max_ha_assets; with fewer, set --jetstream-replicas`
    const lacksServers = code === noPeersCode && !isFull(error as Error)
    failure = lacksServers ? new Error(`${getErrorMessage(error)}: ${remedy}`, { cause: error }) : error
  }
  const info = await fetchInfoFromLeader(access, name)
  if (!info) throw failure
  return info
}

/**
 * True if the size limit may be what has deleted the JetStream stream's first messages. NATS drops whole messages, so a
 * stream at its size limit may be well below that limit.
 */
const mayBeFull = ({ config, state }: Pick<StreamInfo, 'config' | 'state'>): boolean =>
  config.max_bytes > 0 && state.first_seq > 1 && 2 * state.bytes > config.max_bytes

/** Converts the info that NATS reports for a JetStream stream into the description that the core uses. */
export const toDescription = ({ config, created, state }: StreamInfo): JetStreamDescription => ({
  id: createStreamId(config.name, createdOf({ config, created, state })),
  name: config.name,
  // NATS reports 0 as the first sequence number of a JetStream stream that never had a message, but its first message
  // will be number 1.
  first: Math.max(1, state.first_seq),
  last: state.last_seq,
  messages: state.messages,
  bytes: state.bytes,
  lastMs: Date.parse(state.last_ts),
  ...(mayBeFull({ config, state }) && { spanMs: Date.parse(state.last_ts) - Date.parse(state.first_ts) }),
  replicas: config.num_replicas,
  duplicateMs: config.duplicate_window / nanosPerMs,
  // NATS reports 0 for an unlimited age. The core gets a century instead, which is how long a ban lasts.
  maxAgeMs: config.max_age / nanosPerMs || revocationLimits.maxDurationMs,
})

/** Removes the property `tenant` from each member of a union of event types. */
type WithoutTenant<Event> = Event extends unknown ? Omit<Event, 'tenant'> : never
export type TenantResult = WithoutTenant<TenantEvent>

/**
 * How long the node waits for JetStream to acknowledge a stored message. After that, the core sends the message again.
 */
const confirmMs = 2000
/** The bytes reserved for the message id header, which NATS counts towards the size of the message. */
const headerBytes = 128
/** The JetStream error code for a message that exceeds the JetStream stream's maximum message size. */
const tooLargeCode = 10054

/** Returns the sequence number in the response to a write, or throws the error of NATS with its `code`. */
export const readConfirmation = (reply: Msg): number => {
  const { seq, error } = reply.json<{ seq?: number; error?: ApiError }>()
  if (seq) return seq
  throw Object.assign(new Error(error?.description ?? 'NATS has refused it'), { code: error?.err_code })
}

/** Publishes a batch as one JetStream message and returns the server's response. */
export const store = async (
  { nats, connection }: NatsAccess,
  prefix: string,
  { tenant, ticket, id, batch }: Extract<LogRequest, { type: 'store' }>,
): Promise<TenantResult> => {
  const subject = formatSubject(prefix, tenant, channelOf(batch))
  const failed = (reason: string, sure = true) => ({ type: 'store_failed', ticket, reason, sure }) as const
  const refused = (reason: string) => ({ ...failed(reason), code: 'too_large' }) as const

  const data = encodeBatch(batch)
  const maxBytes = (connection.info?.max_payload ?? 2 ** 20) - headerBytes
  if (data.length > maxBytes) {
    const sizes = batch.messages.map((message) => encodeBatch({ ...batch, messages: [message] }).length)
    const oversized = sizes.flatMap((size, index) => (size > maxBytes ? index : []))
    const reason = `NATS accepts ${maxBytes} bytes at a time (max_payload of NATS), and this is ${data.length}`
    return { ...refused(reason), oversized }
  }

  const headers = nats.transport.headers()
  headers.set('Nats-Msg-Id', id)
  try {
    const reply = await connection.request(subject, data, { timeout: confirmMs, headers })
    return { type: 'stored', ticket, seq: readConfirmation(reply) }
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === tooLargeCode) return refused(error.message)
    if (isPermanent(error))
      return {
        ...failed(`NATS refuses the message: ${error.message}`),
        code: isFull(error) ? 'quota_exceeded' : 'not_ready',
      }
    // Other errors leave the outcome unknown: NATS also refuses a message whose duplicate it is still replicating.
    const hasNoResponders = error instanceof nats.transport.RequestError && error.isNoResponders()
    return hasNoResponders ? failed('no NATS server has the stream') : failed(getErrorMessage(error), false)
  }
}
