import { hasMessage } from '../../core/jetstream/late-replica.js'
import type { Stream, StreamMessage } from '../../core/jetstream/port.js'
import { deliveredOf } from './ack-subject.js'
import { decodeBatch } from './codec.js'
import { startOf } from './consumer.js'
import { type NatsAccess, nanosPerMs } from './nats.js'

const messagesMax = 1000
const pageMs = 4000

interface PageOptions extends NatsAccess {
  readonly stream: string
  readonly database: string
  readonly from: number
  /** Maximum bytes of a page. One message always fits. */
  readonly bytes: number
}

export interface Page {
  readonly packets: readonly StreamMessage[]
  readonly ends: boolean
}

/** Requests one page through this consumer. */
const requestPage = (
  options: PageOptions,
  consumer: string,
  limits: { batch: number; max_bytes?: number },
): Promise<Page> => {
  const { nats, connection, stream, database } = options
  const inbox = nats.transport.createInbox()
  const packets: StreamMessage[] = []
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => end(new Error('the page took too long')), pageMs)
    const end = (result: Page | Error): void => {
      clearTimeout(timer)
      subscription.unsubscribe()
      if (result instanceof Error) reject(result)
      else resolve(result)
    }
    const subscription = connection.subscribe(inbox, {
      callback: (error, message) => {
        const { headers } = message ?? {}
        if (error) end(error)
        else if (headers?.code === 404) end({ packets, ends: true })
        // Status 408 and 409 end the request: its time or bytes are used up.
        else if (headers?.code) end({ packets, ends: false })
        else {
          const delivered = deliveredOf(message.reply)
          if (delivered) packets.push({ ...delivered, batch: decodeBatch(message.data, database) })
          const ends = delivered?.pending === 0
          if (ends || packets.length === limits.batch) end({ packets, ends })
        }
      },
    })
    const request = { no_wait: true, ...limits }
    connection.publish(`$JS.API.CONSUMER.MSG.NEXT.${stream}.${consumer}`, JSON.stringify(request), { reply: inbox })
  })
}

/** Fetches messages from a sequence number on, up to the size of a page. */
export const fetchPage = async (options: PageOptions): Promise<Page> => {
  const { manager, stream, from, bytes } = options
  const { name } = await manager.consumers.add(stream, {
    ...startOf(from),
    ack_policy: 'none',
    replay_policy: 'instant',
    inactive_threshold: 2 * pageMs * nanosPerMs,
    mem_storage: true,
    num_replicas: 1,
  })
  try {
    const page = await requestPage(options, name, { batch: messagesMax, max_bytes: bytes })
    return page.packets.length > 0 || page.ends ? page : await requestPage(options, name, { batch: 1 })
  } finally {
    manager.consumers.delete(stream, name).catch(() => {})
  }
}

/** Corrects the page of a replica that lacks messages. Throws if it has none, because an empty page means deleted ones. */
export const checkedPage = ({ packets, ends }: Page, from: number, stream: Stream): Page => {
  const last = packets.at(-1)
  const hasMore = hasMessage(stream, last ? last.seq + 1 : from)
  if (hasMore && !last) throw new Error('a server has not caught up with the stream yet')
  return { packets, ends: ends && !hasMore }
}
