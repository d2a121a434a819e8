// Writes and reads the JetStream stream in which a tenant's last values are saved. Like a bucket of the NATS key-value
// store, the stream keeps one message for each subject, and is written with compare-and-set.
import { isMarkerName, valueTenantOf } from '../../../core/channels/names.js'
import { type LogRequest, replaces, type SavedValue } from '../../../core/jetstream-messages.js'
import { decodeValue, encodeValue } from './codec.js'
import { isFull, isPermanent, type JetStreamOptions, type NatsAccess, nanosPerMs, requestMs } from './nats.js'
import { pageLimits, scanRaw } from './pages.js'
import { formatStreamName, formatSubject, openStream, readConfirmation, type TenantResult } from './streams.js'

/** The JetStream error codes for a write whose subject has an unexpected last message, or another write in flight. */
const conflicts: readonly unknown[] = [10071, 10164]

/** Returns undefined if the error says that a limit of NATS is reached. Rethrows any other error. */
const ignoreFull = (error: Error): undefined => {
  if (!isFull(error)) throw error
}

/**
 * Saves each value unless a later one is saved, and deletes the expired ones. The result names the values that NATS
 * will refuse until an operator acts. Rejects after any other failure, so that the core retries.
 */
export const saveValues = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, ticket, values, expired, purgedBefore, serverMs }: Extract<LogRequest, { type: 'save' }>,
): Promise<TenantResult> => {
  const { nats, connection, manager } = access
  const prefix = options.jetstreamPrefix
  const valueTenant = valueTenantOf(tenant)
  const name = formatStreamName(prefix, valueTenant)

  const findSaved = async (channel: string) => {
    const subject = formatSubject(prefix, valueTenant, channel)
    const last = await manager.streams.getMessage(name, { last_by_subj: subject })
    return { subject, seq: last?.seq ?? 0, saved: last && decodeValue(last.data, tenant) }
  }

  // The JetStream stream's maximum age is that of the longest retention rule. So NATS would keep a value with a shorter
  // age long after it has expired.
  const deleteIfExpired = async (channel: string, index: number): Promise<void> => {
    const { seq, saved } = await findSaved(channel)
    if (!saved) return
    const hasExpired = (saved.message.lastValue?.untilMs ?? 0) <= serverMs
    const isPurged = saved.offset < (purgedBefore[index] ?? 0)
    // The last argument makes NATS overwrite the value on disk, which is slower.
    if (hasExpired || isPurged) await manager.streams.deleteMessage(name, seq, isPurged)
  }

  // A compare-and-set, which is repeated until `untilMs` if another node writes the subject in between.
  const save = async (value: SavedValue, untilMs: number): Promise<void> => {
    const { subject, seq, saved } = await findSaved(value.message.channel)
    if (saved && !replaces(value, saved)) return
    if (performance.now() > untilMs) throw new Error('saving a last value took too long')
    const headers = nats.transport.headers()
    headers.set('Nats-Expected-Last-Subject-Sequence', `${seq}`)
    const reply = connection.request(subject, encodeValue(value), { timeout: requestMs, headers })
    await reply.then(readConfirmation).catch((error) => {
      if (!conflicts.includes(error.code)) throw error
      return save(value, untilMs)
    })
  }

  // A deletion that fails is repeated by the next load.
  await Promise.allSettled(expired.map(deleteIfExpired))

  const opened = values.length > 0 ? openStream(access, options, { tenant: valueTenant, creates: true }) : undefined
  // The marker of a purge may have to last longer than the values of any rule. If the JetStream stream dropped it
  // earlier, purged messages would become readable again.
  const markers = values.filter(({ message }) => isMarkerName(message.channel))
  const lifetimesMs = markers.map(({ message }) => (message.lastValue?.untilMs ?? 0) - serverMs)
  const ageMs = Math.ceil(Math.max(0, ...lifetimesMs))
  const raiseAge = async (): Promise<void> => {
    const stream = await opened
    if ((stream?.maxAgeMs ?? 0) < ageMs) await manager.streams.update(name, { max_age: ageMs * nanosPerMs })
  }
  const raised = markers.length > 0 ? raiseAge() : undefined

  const refused = new Map<string, string>()
  const saveOrRecordRefusal = async (value: SavedValue): Promise<void> => {
    try {
      await (markers.includes(value) ? raised : opened)
      await save(value, performance.now() + requestMs)
    } catch (error) {
      if (!isPermanent(error)) throw error
      refused.set(value.message.channel, `NATS refuses to save it in the stream ${name}: ${error.message}`)
    }
  }
  await Promise.all(values.map(saveOrRecordRefusal))
  return { type: 'saved', ticket, refused }
}

/** Returns one page of saved values, beginning at the sequence number `from` of their own JetStream stream. */
export const restoreValues = async (
  access: NatsAccess,
  options: JetStreamOptions,
  { tenant, epoch, from }: Extract<LogRequest, { type: 'restore' }>,
): Promise<TenantResult> => {
  const prefix = options.jetstreamPrefix
  const valueTenant = valueTenantOf(tenant)
  // Create a missing JetStream stream rather than believe that there are no values: a server that has just started may
  // not know of the stream yet. If NATS has no room for it, then it does not exist.
  const stream = await openStream(access, options, { tenant: valueTenant, creates: true }).catch(ignoreFull)
  if (!stream) return { type: 'restored', epoch, values: [] }

  // Write an empty message to learn where the JetStream stream ends. A read is not reliable, because a new leader
  // responds to reads before it has applied its log. If NATS is full and refuses the write, the read's result must
  // suffice.
  const writtenSeq = await access.connection
    .request(formatSubject(prefix, valueTenant), '', { timeout: requestMs })
    .then(readConfirmation)
    .catch(ignoreFull)
  const last = writtenSeq || stream.last

  const { page } = await scanRaw(access, stream.name, from, {
    batch: pageLimits.maxScanned,
    max_bytes: options.maxPageBytes,
  })
  if (page.length === 0 && last > 0) {
    const hasLast = writtenSeq || (await access.manager.streams.getMessage(stream.name, { seq: last }))
    if (hasLast) throw new Error('a server has not caught up with the last values yet')
  }

  const end = page.at(-1)?.seq ?? last
  const values = page.flatMap(({ data }) => decodeValue(data, tenant) ?? [])
  return { type: 'restored', epoch, values, ...(end < last && { next: end + 1 }) }
}
