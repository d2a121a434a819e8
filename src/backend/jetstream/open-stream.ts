import type { StreamInfo } from '@nats-io/jetstream'
import type { Stream } from '../../core/jetstream/port.js'
import { describe, identityOf, streamOf, subjectOf } from './names.js'
import { type NatsAccess, nanosPerMs, requestMs } from './nats.js'
import type { JetStreamOptions } from './settings.js'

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
  const maxAgeMs = (options.jetstreamRetentionSeconds || options.retentionSeconds) * 1000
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
      duplicate_window: Math.min(maxAgeMs, options.jetstreamDuplicateWindow * 1000) * nanosPerMs,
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
