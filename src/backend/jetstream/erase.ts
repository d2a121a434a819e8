// Deletes the messages of purged channels from a tenant's JetStream stream. NATS deletes by subject, so it can delete
// only batches that were for a single channel. A batch for several channels stays until it expires, and nodes hide it
// until then.
import { Glob } from '../../core/channels/glob.js'
import { isMarkerName, isPatternName, isPresenceName, plainName, targetOf } from '../../core/channels/names.js'
import type { LogRequest } from '../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import type { NatsAccess } from './nats.js'
import { formatStreamName, formatSubject, formatSubjectFilter, streamFrom, type TenantResult } from './streams.js'

/**
 * Purges one subject at a time, so that NATS keeps serving other requests. Rejects if a request fails, because purged
 * messages may then remain.
 */
export const erase = async (
  access: NatsAccess,
  prefix: string,
  { tenant, stream, markers }: Extract<LogRequest, { type: 'erase' }>,
): Promise<TenantResult> => {
  const { streams } = access.manager
  const name = formatStreamName(prefix, tenant)
  const targets = markers.map(([channel, seq]) => ({ target: targetOf(channel), seq }))
  const channels = targets.filter(({ target }) => !isPatternName(target))
  const patterns = targets.filter(({ target }) => isPatternName(target))
  const globs = patterns.map(({ target, seq }) => ({ glob: new Glob(plainName(target)), seq }))

  // Only patterns need the list of all subjects.
  const query = globs.length > 0 ? { subjects_filter: formatSubjectFilter(prefix, tenant) } : {}
  const info = await streams.info(name, query)
  // The sequence numbers of the markers mean nothing in a JetStream stream that has been created again.
  if (streamFrom(info).id !== stream) return { type: 'erased' }

  for (const { target, seq } of channels) {
    await streams.purge(name, { filter: formatSubject(prefix, tenant, target), seq })
  }

  for (const filter of Object.keys(info.state.subjects ?? {})) {
    const channel = await findChannel(access, name, tenant, filter)
    if (!channel || isMarkerName(channel) || isPresenceName(channel)) continue
    const matching = globs.filter(({ glob }) => glob.matches(channel))
    const seq = Math.max(0, ...matching.map(({ seq }) => seq))
    if (seq > 0) await streams.purge(name, { filter, seq })
  }
  return { type: 'erased' }
}

/**
 * Returns the channel that a subject stands for. The subject of a long name contains only the name's hash, so the name
 * is then read from the subject's last message.
 */
const findChannel = async ({ manager }: NatsAccess, stream: string, tenant: string, subject: string) => {
  const token = subject.slice(subject.lastIndexOf('.') + 1)
  if (!token.startsWith('_')) return token
  if (!token.startsWith('__')) return Buffer.from(token.slice(1), 'base64url').toString()
  const last = await manager.streams.getMessage(stream, { last_by_subj: subject })
  return last && decodeBatch(last.data, tenant)?.messages[0]?.channel
}
