import { createHash } from 'node:crypto'
import type { LogRequest } from '../../core/jetstream/port.js'
import { messageOf } from '../../runtime/error-message.js'
import type { DatabaseResult } from './client.js'
import { encodeBatch } from './codec.js'
import type { NatsAccess } from './nats.js'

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
