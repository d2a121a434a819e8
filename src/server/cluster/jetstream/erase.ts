// Erases the messages and saved last values of purged channels from a tenant's JetStream streams. NATS finds messages
// by subject, so it can erase only batches that were for a single channel. A batch for several channels stays until it
// expires, and nodes hide it until then.
import type { StoredMsg } from '@nats-io/jetstream'
import { Glob } from '../../../core/channels/glob.js'
import {
  isMarkerName,
  isPatternName,
  isPresenceName,
  plainName,
  targetOf,
  valueTenantOf,
} from '../../../core/channels/names.js'
import { endOf } from '../../../core/jetstream/tenant-log.js'
import type { LogRequest } from '../../../core/jetstream-messages.js'
import { decodeBatch, decodeValue } from './codec.js'
import type { NatsAccess } from './nats.js'
import {
  fetchInfoFromLeader,
  formatStreamName,
  formatSubject,
  formatSubjectFilter,
  type TenantResult,
  toDescription,
} from './streams.js'

type Erase = Extract<LogRequest, { type: 'erase' }>

/**
 * Erases one message at a time, so that NATS keeps serving other requests. Rejects if a request fails, because purged
 * messages may then remain.
 */
export const erase = async (access: NatsAccess, prefix: string, request: Erase): Promise<TenantResult> => {
  await eraseSavedValues(access, prefix, request)
  await eraseMessages(access, prefix, request)
  return { type: 'erased' }
}

/**
 * Erases the purged values that are still saved. A node deletes those that it holds much sooner, but it has loaded none
 * if their retention rules have been removed.
 */
const eraseSavedValues = async (access: NatsAccess, prefix: string, { tenant, stream, markers }: Erase) => {
  const valueTenant = valueTenantOf(tenant)
  const name = formatStreamName(prefix, valueTenant)
  const exists = await fetchInfoFromLeader(access, name)
  if (!exists) return

  const readChannel = ({ data }: StoredMsg) => decodeValue(data, tenant)?.message.channel
  for await (const { filter, seq } of findSubjects(access, prefix, { tenant: valueTenant, markers }, readChannel)) {
    const last = await access.manager.streams.getMessage(name, { last_by_subj: filter })
    if (!last) continue
    const saved = decodeValue(last.data, tenant)
    const isPurged = saved?.stream === stream && saved.offset <= endOf(seq)
    if (isPurged) await overwrite(access, name, last.seq)
  }
}

/** Erases the batches that precede their channel's marker. A purge of their subject would leave them on disk. */
const eraseMessages = async (access: NatsAccess, prefix: string, { tenant, stream, markers }: Erase) => {
  const { streams } = access.manager
  const name = formatStreamName(prefix, tenant)
  const readChannel = ({ data }: StoredMsg) => decodeBatch(data, tenant)?.messages[0]?.channel
  for await (const { filter, seq } of findSubjects(access, prefix, { tenant, markers }, readChannel)) {
    // The sequence numbers of the markers mean nothing in a JetStream stream that has been created again.
    const { id } = toDescription(await streams.info(name))
    if (id !== stream) return

    const findFrom = (start: number) => {
      const query = { seq: start, next_by_subj: filter }
      return streams.getMessage(name, query)
    }
    for (let found = await findFrom(1); found && found.seq < seq; found = await findFrom(found.seq + 1)) {
      await overwrite(access, name, found.seq)
    }
  }
}

/** Deletes a message, and makes NATS overwrite it on disk. All nodes try that, so another may have been faster. */
const overwrite = async ({ manager }: NatsAccess, stream: string, seq: number): Promise<void> => {
  try {
    await manager.streams.deleteMessage(stream, seq, true)
  } catch (error) {
    const remains = await manager.streams.getMessage(stream, { seq })
    if (remains) throw error
  }
}

type ReadChannel = (message: StoredMsg) => string | undefined

/** Yields the subject of each purged channel in a tenant's JetStream stream, with the sequence number of its marker. */
async function* findSubjects(
  access: NatsAccess,
  prefix: string,
  { tenant, markers }: Pick<Erase, 'tenant' | 'markers'>,
  readChannel: ReadChannel,
): AsyncGenerator<{ filter: string; seq: number }> {
  const globs: { glob: Glob; seq: number }[] = []
  for (const [marker, seq] of markers) {
    const target = targetOf(marker)
    if (isPatternName(target)) globs.push({ glob: new Glob(plainName(target)), seq })
    else yield { filter: formatSubject(prefix, tenant, target), seq }
  }

  // Only patterns need the list of all subjects.
  if (globs.length === 0) return
  const name = formatStreamName(prefix, tenant)
  const info = await access.manager.streams.info(name, { subjects_filter: formatSubjectFilter(prefix, tenant) })
  for (const filter of Object.keys(info.state.subjects ?? {})) {
    const channel = await findChannel(access, name, filter, readChannel)
    if (!channel || isMarkerName(channel) || isPresenceName(channel)) continue
    const matching = globs.filter(({ glob }) => glob.matches(channel))
    const seq = Math.max(0, ...matching.map(({ seq }) => seq))
    if (seq > 0) yield { filter, seq }
  }
}

/**
 * Returns the channel that a subject stands for. The subject of a long name contains only the name's hash, so the name
 * is then read from the subject's last message.
 */
const findChannel = async ({ manager }: NatsAccess, stream: string, subject: string, readChannel: ReadChannel) => {
  const token = subject.slice(subject.lastIndexOf('.') + 1)
  if (!token.startsWith('_')) return token
  if (!token.startsWith('__')) return Buffer.from(token.slice(1), 'base64url').toString()
  const last = await manager.streams.getMessage(stream, { last_by_subj: subject })
  return last && readChannel(last)
}
