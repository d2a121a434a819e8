// Deletes the messages of purged channels from a tenant's stream. NATS deletes by subject, so this covers the batches
// that were for one channel. The others stay hidden until the stream's age.
import { Glob } from '../../core/channels/glob.js'
import { isMarkerName, isPatternName, isPresenceName, plainName, targetOf } from '../../core/channels/names.js'
import type { LogRequest } from '../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import type { NatsAccess } from './nats.js'
import { formatStreamName, formatSubject, formatSubjectFilter, streamFrom, type TenantResult } from './streams.js'

/** Purges one subject at a time, so that NATS keeps serving other requests. Rejects if any may remain. */
export const erase = async (
  access: NatsAccess,
  prefix: string,
  { tenant, stream, markers }: Extract<LogRequest, { type: 'erase' }>,
): Promise<TenantResult> => {
  const { streams } = access.manager
  const name = formatStreamName(prefix, tenant)
  const targets = markers.map(([channel, seq]) => ({ target: targetOf(channel), seq }))
  const globs = targets.flatMap(({ target, seq }) =>
    isPatternName(target) ? { glob: new Glob(plainName(target)), seq } : [],
  )
  const info = await streams.info(
    name,
    globs.length > 0 ? { subjects_filter: formatSubjectFilter(prefix, tenant) } : {},
  )
  // The sequence numbers of the markers mean nothing in a stream that has been created again.
  if (streamFrom(info).id !== stream) return { type: 'erased' }
  for (const { target, seq } of targets)
    if (!isPatternName(target)) await streams.purge(name, { filter: formatSubject(prefix, tenant, target), seq })
  for (const filter of Object.keys(info.state.subjects ?? {})) {
    const channel = await findChannel(access, name, tenant, filter)
    if (!channel || isMarkerName(channel) || isPresenceName(channel)) continue
    const seq = Math.max(0, ...globs.map(({ glob, seq }) => (glob.matches(channel) ? seq : 0)))
    if (seq > 0) await streams.purge(name, { filter, seq })
  }
  return { type: 'erased' }
}

/** The inverse of `formatSubject`. The subject of a long name has only its hash, so one of its messages is read. */
const findChannel = async ({ manager }: NatsAccess, stream: string, tenant: string, subject: string) => {
  const token = subject.slice(subject.lastIndexOf('.') + 1)
  if (!token.startsWith('_')) return token
  if (!token.startsWith('__')) return Buffer.from(token.slice(1), 'base64url').toString()
  const last = await manager.streams.getMessage(stream, { last_by_subj: subject })
  return last && decodeBatch(last.data, tenant)?.messages[0]?.channel
}
