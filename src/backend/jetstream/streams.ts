import { createHash } from 'node:crypto'
import type { StreamInfo } from '@nats-io/jetstream'
import { isLeaseDatabase } from '../../core/channels/names.js'
import type { DatabaseEvent, LogRequest, Stream } from '../../core/jetstream/port.js'
import { makeStreamId, type NodeId } from '../../core/log/node-id.js'
import { messageOf } from '../../runtime/error-message.js'
import { encodeBatch } from './codec.js'
import { type JetStreamOptions, type NatsAccess, nanosPerMs, requestMs } from './nats.js'

/** Database names that fit into stream names and subjects. Others are encoded and begin with an underscore. */
const plain = /^[A-Za-z0-9-][A-Za-z0-9_-]{0,63}$/
/** Maximum length of an encoded name. NATS uses it as a directory name, which may have 255 bytes. */
const encodedMax = 160

const tokenOf = (database: string): string => {
  if (plain.test(database)) return database
  const text = Buffer.from(database).toString('base64url')
  return text.length <= encodedMax ? `_${text}` : `__${createHash('sha256').update(database).digest('base64url')}`
}

export const streamOf = (prefix: string, database: string): string => `${prefix}_${tokenOf(database)}`

/** Returns the subject of a database. Channels have none, because a batch for several is one stream message. */
export const subjectOf = (prefix: string, database: string): string => `${prefix}.db.${tokenOf(database)}`

export const subjectsOf = (prefix: string): string => `${prefix}.db.*`

/** Returns the subject on which nodes announce themselves. */
export const announcementsOf = (prefix: string): string => `${prefix}.nodes`

const descriptionPrefix = 'Carillon: '

const describe = (database: string): string => `${descriptionPrefix}${database}`.slice(0, 4000)

export const databaseOf = (description: string | undefined): string | undefined =>
  description?.startsWith(descriptionPrefix) ? description.slice(descriptionPrefix.length) : undefined

/** Returns the id of a stream. It includes the creation time, so a replaced stream has another id. */
const identityOf = (name: string, created: string): NodeId => {
  const digest = createHash('sha256').update(`${name}\n${created}`).digest()
  return makeStreamId(Date.parse(created), digest.readUIntBE(0, 6) % 2 ** 36)
}

/** Interval of requests for a stream that has no leader. */
const repeatMs = 200

/** Returns the stream of a database, and creates it if it is missing. Rejects if the stream has no leader in time. */
export const openStream = async (access: NatsAccess, options: JetStreamOptions, database: string): Promise<Stream> => {
  const name = streamOf(options.jetstreamPrefix, database)
  const subject = subjectOf(options.jetstreamPrefix, database)
  const info = (await askLeader(access, name)) ?? (await create(access, options, database))
  if (info.config.subjects?.join() !== subject) throw new Error(`the stream ${name} is not of the subject ${subject}`)
  return streamFrom(info)
}

/**
 * Returns what the leader of a stream says about it, or undefined if there is no such stream.
 * Servers drop requests while they elect that leader, so the request is repeated.
 */
const askLeader = async ({ nats, manager }: NatsAccess, name: string): Promise<StreamInfo | undefined> => {
  const { JetStreamApiError, JetStreamApiCodes } = nats.jetstream
  const deadlineMs = performance.now() + requestMs
  let timer: NodeJS.Timeout | undefined
  try {
    return await new Promise<StreamInfo>((resolve, reject) => {
      const ask = (): void => {
        if (performance.now() > deadlineMs) reject(new Error('no leader of the stream answers'))
        else manager.streams.info(name).then((info) => hasLeader(info) && resolve(info), reject)
      }
      timer = setInterval(ask, repeatMs)
      ask()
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
 * Several nodes may create a stream at once. Some then get their response before the stream has a leader, and with
 * another time of creation. So only the leader's answer counts.
 */
const create = async (access: NatsAccess, options: JetStreamOptions, database: string): Promise<StreamInfo> => {
  const name = streamOf(options.jetstreamPrefix, database)
  const keptSeconds = options.jetstreamRetentionSeconds || options.retentionSeconds
  const maxAgeMs = Math.ceil((isLeaseDatabase(database) ? 2 * options.presenceTimeout : keptSeconds) * 1000)
  let failure: unknown = new Error(`the stream ${name} is missing after it was created`)
  try {
    await access.manager.streams.add({
      name,
      description: describe(database),
      subjects: [subjectOf(options.jetstreamPrefix, database)],
      retention: 'limits',
      discard: 'old',
      storage: options.jetstreamStorage,
      num_replicas: options.jetstreamReplicas,
      max_age: maxAgeMs * nanosPerMs,
      max_bytes: options.jetstreamRetentionBytes,
      duplicate_window: Math.min(maxAgeMs, options.duplicateWindowMs) * nanosPerMs,
    })
  } catch (error) {
    failure = error
  }
  const info = await askLeader(access, name)
  if (!info) throw failure
  return info
}

export const streamFrom = ({ config, created, state }: StreamInfo): Stream => ({
  id: identityOf(config.name, String(created)),
  name: config.name,
  // A stream that never had a message reports 0.
  first: Math.max(1, state.first_seq),
  last: state.last_seq,
  messages: state.messages,
  bytes: state.bytes,
  lastMs: Date.parse(state.last_ts),
  replicas: config.num_replicas,
  duplicateMs: config.duplicate_window / nanosPerMs,
})

/** An event of a database without the database's name. */
type WithoutDatabase<Event> = Event extends unknown ? Omit<Event, 'database'> : never
export type DatabaseResult = WithoutDatabase<DatabaseEvent>

export type StoreRequest = Extract<LogRequest, { is: 'store' }>

/** Time limit for the confirmation. After it, the core sends the message again. */
const confirmMs = 2000
const idMax = 64
/** Bytes of the header with the message id, which NATS counts as part of the message. */
const headerBytes = 128
/** Error code of JetStream: the message exceeds the limit of the stream. */
const tooLarge = 10054

interface Confirmation {
  readonly seq?: number
  readonly error?: { readonly err_code?: number; readonly description?: string }
}

const shortened = (id: string): string =>
  id.length <= idMax && /^[!-~]*$/.test(id) ? id : createHash('sha256').update(id).digest('base64url')

/** Publishes a batch as one stream message and returns the server's response. */
export const store = async (
  { nats, connection }: NatsAccess,
  subject: string,
  request: StoreRequest,
): Promise<DatabaseResult> => {
  const { ticket, id, batch } = request
  const refused = (reason: string): DatabaseResult => ({
    is: 'unstored',
    ticket,
    reason,
    sure: true,
    code: 'too_large',
  })
  const data = encodeBatch(batch)
  const bytesMax = (connection.info?.max_payload ?? 2 ** 20) - headerBytes
  if (data.length > bytesMax)
    return refused(`the log takes ${bytesMax} bytes at a time (max_payload of NATS), and this is ${data.length}`)
  const headers = nats.transport.headers()
  headers.set('Nats-Msg-Id', shortened(id))
  try {
    const reply = await connection.request(subject, data, { timeout: confirmMs, headers })
    const { seq, error }: Confirmation = reply.json()
    if (seq !== undefined) return { is: 'stored', ticket, seq }
    const reason = error?.description ?? 'the log has refused it'
    return error?.err_code === tooLarge ? refused(reason) : { is: 'unstored', ticket, reason, sure: true }
  } catch (error) {
    const isNobody = error instanceof nats.transport.RequestError && error.isNoResponders()
    const reason = isNobody ? 'no server has the stream' : messageOf(error)
    return { is: 'unstored', ticket, reason, sure: isNobody }
  }
}
