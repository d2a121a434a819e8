// Writes and reads the stream in which a tenant's last values are saved. Like a bucket of the NATS key-value store, the
// stream keeps one message for each subject, and is written with compare-and-set.
import { isMarkerName, valueTenantOf } from '../../core/channels/names.js'
import { type LogRequest, replaces, type SavedValue } from '../../core/jetstream-messages.js'
import { decodeValue, encodeValue } from './codec.js'
import { hasUnsafeReplication, type JetStreamOptions, type NatsAccess, requestMs } from './nats.js'
import { pageLimits, scanRaw } from './pages.js'
import { type Confirmation, formatStreamName, formatSubject, openStream, type TenantResult } from './streams.js'

/** The JetStream error codes for a write whose subject has an unexpected last message, or another write in flight. */
const conflicts: readonly unknown[] = [10071, 10164]
/** The JetStream error codes for a stream or a message that exceeds a limit of the account or of the servers. */
const noRoom: readonly unknown[] = [10002, 10023, 10027, 10028, 10047, 10113]

/**
 * Writes an empty marker message as a barrier: once it is confirmed, the stream's leader has applied all earlier writes.
 * Returns the marker's sequence number, which is 0 or undefined if NATS is full.
 */
const writeMarker = async ({ connection }: NatsAccess, subject: string): Promise<number | undefined> => {
  const { seq, error } = (await connection.request(subject, '', { timeout: requestMs })).json<Confirmation>()
  if (!seq && !noRoom.includes(error?.err_code)) throw new Error(error?.description)
  return seq
}

/** Saves each value unless a later one is saved. Rejects if any value may still be unsaved. */
export const saveValues = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, ticket, values, expired, purgedBefore, serverMs }: Extract<LogRequest, { type: 'save' }>,
): Promise<TenantResult> => {
  const { nats, connection, manager } = access
  const [prefix, own] = [options.jetstreamPrefix, valueTenantOf(tenant)]
  const name = formatStreamName(prefix, own)
  const find = async (channel: string) => {
    const subject = formatSubject(prefix, own, channel)
    const last = await manager.streams.getMessage(name, { last_by_subj: subject })
    return { subject, seq: last?.seq ?? 0, saved: last && decodeValue(last.data, tenant) }
  }
  // The stream has the longest age of the rules, so it would keep the values of other rules long after their expiry.
  const drop = async (channel: string, index: number): Promise<void> => {
    const { seq, saved } = await find(channel)
    if (saved && ((saved.message.lastValue?.untilMs ?? 0) <= serverMs || saved.offset < (purgedBefore[index] ?? 0)))
      await manager.streams.deleteMessage(name, seq, false)
  }
  /** Writes a value and returns true, or returns false if the stream already has this value or a later one. */
  const save = async (value: SavedValue): Promise<boolean> => {
    const { subject, seq, saved } = await find(value.message.channel)
    if (saved && !replaces(value, saved)) return false
    if (performance.now() > untilMs) throw new Error('saving a last value took too long')
    const headers = nats.transport.headers()
    // On a NATS 2.9 cluster, write a channel's first value (`seq` is 0) without compare-and-set. NATS would refuse a
    // conflicting first write only after replicating it, which can make the replicas diverge after a crash.
    if (seq > 0 || !isUnsafe) headers.set('Nats-Expected-Last-Subject-Sequence', `${seq}`)
    const reply = await connection.request(subject, encodeValue(value), { timeout: requestMs, headers })
    const { error } = reply.json<Confirmation>()
    if (error && !conflicts.includes(error.err_code)) throw new Error(error.description)
    return !error || save(value)
  }
  // A deletion that fails is repeated by the next load.
  await Promise.allSettled(expired.map(drop))
  // The marker of a purge may have to last longer than the values of any rule.
  const markers = values.filter(({ message }) => isMarkerName(message.channel))
  const ageMs = Math.ceil(Math.max(0, ...markers.map(({ message }) => (message.lastValue?.untilMs ?? 0) - serverMs)))
  const stream =
    values.length > 0 ? await openStream(access, options, { tenant: own, creates: true, ageMs }) : undefined
  const isUnsafe = hasUnsafeReplication(connection, stream?.replicas)
  const untilMs = performance.now() + requestMs
  await Promise.all(values.map(save))
  // NATS 2.9 ignores writes in flight when it compares, so an older value can still replace this one. Wait for such
  // writes, and check again.
  let unverified = isUnsafe ? values : []
  while (unverified.length > 0) {
    await writeMarker(access, formatSubject(prefix, own))
    const written = await Promise.all(unverified.map(save))
    unverified = unverified.filter((_, i) => written[i])
  }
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
  // of the stream yet. If NATS has no room for it, then it does not exist.
  const stream = await openStream(access, options, { tenant: own, creates: true }).catch((error) => {
    if (!noRoom.includes(error.code)) throw error
  })
  if (!stream) return { type: 'restored', epoch, values: [] }
  // Only a write shows where the stream ends, because a new leader responds to reads before it has applied its log.
  // While NATS is full, the leader's word must do.
  const marker = await writeMarker(access, formatSubject(prefix, own))
  const last = marker || stream.last
  const { page } = await scanRaw(access, stream.name, from, { batch: pageLimits.scanned, max_bytes: options.pageBytes })
  if (
    page.length === 0 &&
    (marker || (last > 0 && (await access.manager.streams.getMessage(stream.name, { seq: last }))))
  )
    throw new Error('a server has not caught up with the last values yet')
  const end = page.at(-1)?.seq ?? last
  const values = page.flatMap(({ data }) => decodeValue(data, tenant) ?? [])
  return { type: 'restored', epoch, values, ...(end < last && { next: end + 1 }) }
}
