// Writes and reads the stream in which a tenant's last values are saved. Like a bucket of the NATS key-value store, the
// stream keeps one message for each subject, and is written with compare-and-set.
import { valueTenantOf } from '../../core/channels/names.js'
import { type LogRequest, replaces, type SavedValue } from '../../core/jetstream-messages.js'
import { decodeValue, encodeValue } from './codec.js'
import { type JetStreamOptions, type NatsAccess, requestMs } from './nats.js'
import { pageLimits, scanRaw } from './pages.js'
import { type Confirmation, formatStreamName, formatSubject, openStream, type TenantResult } from './streams.js'

/** The JetStream error code for a write whose subject has another last message than expected. */
const wrongLastSequence = 10071

/** Saves each value unless a later one is saved. Rejects if any value may still be unsaved. */
export const saveValues = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, ticket, values }: Extract<LogRequest, { type: 'save' }>,
): Promise<TenantResult> => {
  const { nats, connection, manager } = access
  const prefix = options.jetstreamPrefix
  const save = async (value: SavedValue): Promise<void> => {
    const subject = formatSubject(prefix, valueTenantOf(tenant), value.message.channel)
    const last = await manager.streams.getMessage(formatStreamName(prefix, valueTenantOf(tenant)), {
      last_by_subj: subject,
    })
    const saved = last && decodeValue(last.data, tenant)
    if (saved && !replaces(value, saved)) return
    const headers = nats.transport.headers()
    headers.set('Nats-Expected-Last-Subject-Sequence', `${last?.seq ?? 0}`)
    const reply = await connection.request(subject, encodeValue(value), { timeout: requestMs, headers })
    const { error } = reply.json<Confirmation>()
    if (error?.err_code === wrongLastSequence && performance.now() < untilMs) return save(value)
    if (error) throw new Error(error.description)
  }
  await openStream(access, options, { tenant: valueTenantOf(tenant), creates: true })
  const untilMs = performance.now() + requestMs
  await Promise.all(values.map(save))
  return { type: 'saved', ticket }
}

/** Returns one page of saved values, beginning at the sequence number `from` of their own stream. */
export const restoreValues = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, epoch, from }: Extract<LogRequest, { type: 'restore' }>,
): Promise<TenantResult> => {
  const [prefix, own] = [options.jetstreamPrefix, valueTenantOf(tenant)]
  // Create a missing stream rather than believe that there are no values: a server that has just started may not know
  // of the stream yet.
  await openStream(access, options, { tenant: own, creates: true })
  // Only a write shows where the stream ends, because a new leader responds to reads before it has applied its log.
  const reply = await access.connection.request(formatSubject(prefix, own), '', { timeout: requestMs })
  const { seq: last, error } = reply.json<Confirmation>()
  if (!last) throw new Error(error?.description)
  const limits = { batch: pageLimits.scanned, max_bytes: options.pageBytes }
  const page = await scanRaw(access, formatStreamName(prefix, own), from, limits)
  const end = page.at(-1)?.seq
  if (end === undefined) throw new Error('a server has not caught up with the last values yet')
  const values = page.flatMap(({ data }) => decodeValue(data, tenant) ?? [])
  return { type: 'restored', epoch, values, ...(end < last && { next: end + 1 }) }
}
