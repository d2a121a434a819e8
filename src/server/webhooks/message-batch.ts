// Turns a page of messages into the body of one webhook request. docs/guides/message-webhooks.md describes the events.
import { hash } from 'node:crypto'
import { isPresenceName } from '../../core/channels/names.js'
import { bytesIn, formatWithoutId, isBinary } from '../../core/log/record.js'
import { webhookLimits } from '../../core/occupancy/webhook-feed.js'
import type { DeliveredMessage, Delivery, GapReason } from '../../core/step.js'
import type { ByteString } from '../../shared/byte-string.js'
import { toByteString } from '../json/to-byte-string.js'
import type { WebhookRequest } from './endpoint.js'

/** `no_position` says that the cluster does not know what the endpoint has received for the tenant. */
export type WebhookGap = GapReason | 'no_position'

export interface MessageBatch extends WebhookRequest {
  readonly messages: readonly DeliveredMessage[]
  readonly gap: WebhookGap | undefined
  /** The position after this batch. */
  readonly cursor: string
}

const envelope = { start: '{"events":[', end: ']}' }

/** Returns the user of the token or API key that has published a message, if it has named one. */
const findSender = ({ provenance }: DeliveredMessage): string | undefined => {
  const publisher = provenance?.publisher
  const isMadeUp = !publisher || publisher.startsWith('no-sub:') || publisher.startsWith('\u0001')
  return isMadeUp ? undefined : publisher
}

const formatEvent = (tenant: string, message: DeliveredMessage): ByteString => {
  const { channel, channels, id } = message
  const fields = JSON.stringify({ type: 'message', tenant, channel, channels, id, sender: findSender(message) })
  const payload = isBinary(message) ? `"base64":"${btoa(bytesIn(message))}"` : `"message":${formatWithoutId(message)}`
  return `${toByteString(fields.slice(0, -1))},${payload}}`
}

/** The result for a page that does not fit into one request. */
interface Overflow {
  /** How many of the page's messages fit, at least one. */
  readonly fittingCount: number
}

/**
 * Returns a batch of the page's gap and messages, or undefined if the page has neither. A pattern may also match the
 * member lists of presence rooms, which are no messages.
 */
export const createBatch = (
  tenant: string,
  page: Delivery,
  hasPosition: boolean,
): MessageBatch | Overflow | undefined => {
  const all = page.messages.filter(({ channel }) => !isPresenceName(channel))
  if (all.length === 0 && !page.gap) return undefined

  const gap = hasPosition ? page.gap?.reason : 'no_position'
  const events = gap ? [toByteString(JSON.stringify({ type: 'gap', tenant, reason: gap }))] : []
  const messages: DeliveredMessage[] = []
  let bytes = envelope.start.length + envelope.end.length + (events[0]?.length ?? 0)
  for (const message of all) {
    const event = formatEvent(tenant, message)
    bytes += event.length + 1
    if (bytes > webhookLimits.batchBytes && messages.length > 0) return { fittingCount: page.messages.indexOf(message) }
    events.push(event)
    messages.push(message)
  }

  const body = Buffer.from(envelope.start + events.join(',') + envelope.end, 'latin1')
  const { cursor } = page
  // An endpoint may drop a request whose id it has seen, and two gaps can have the same body.
  const id = `msg_${hash('sha256', `${hash('sha256', body)}${cursor}`, 'base64url')}`
  return { id, body, messages, gap, cursor }
}
