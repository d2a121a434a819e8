// A minimal subscriber for each transport, without the client library.
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { portOf } from '../../../../support/node-client.js'
import { EventReader, Inbox, SocketReader } from '../../../../support/push-clients.js'

/** What a reader gets, in one form for all transports. */
export type Item =
  | { readonly type: 'at'; readonly cursor: string }
  | {
      readonly type: 'message'
      readonly channel: string
      readonly id: string
      readonly n: unknown
    }
  | { readonly type: 'gap'; readonly reason: unknown; readonly oldest: unknown }
  | { readonly type: 'end' }
  | { readonly type: 'refused'; readonly code: string }

export interface Reading {
  readonly items: Inbox<Item>
  /** Closes the subscription. */
  close(): void
}

export interface From {
  readonly node: NodeRuntime
  readonly channels: readonly string[]
  readonly from: string
}

/** One transport for reading. */
export interface Transport {
  readonly name: string
  /** Tryton's clients use message ids as cursors. */
  readonly bare?: true
  read(from: From): Reading
}

interface DeliveredMessage {
  readonly channel: string
  readonly message: { readonly message_id: string; readonly n: unknown }
}

interface Page {
  readonly messages: readonly DeliveredMessage[]
  readonly cursor: string
  readonly gap?: boolean
  readonly reason?: string
  readonly oldest?: string
  readonly error?: { readonly code: string }
}

const itemOf = ({ channel, message }: DeliveredMessage): Item => ({
  type: 'message',
  channel,
  id: message.message_id,
  n: message.n,
})

const ask = async (node: NodeRuntime, action: string, body: object, signal: AbortSignal): Promise<unknown> => {
  const headers = { 'Content-Type': 'application/json' }
  const url = `${node.url}/main/bus${action}`
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body), signal })
  return response.json()
}

const poll: Transport = {
  name: 'native poll',
  read: ({ node, channels, from }) => {
    const items = new Inbox<Item>()
    const abort = new AbortController()
    const run = async (): Promise<void> => {
      let cursor = from
      for (let first = true; ; first = false) {
        const timeout = first ? 0 : 30
        const page = (await ask(node, '/poll', { channels, cursor, timeout }, abort.signal)) as Page
        if (page.error)
          return items.put(
            page.error.code === 'draining' ? { type: 'end' } : { type: 'refused', code: page.error.code },
          )
        if (first) items.put({ type: 'at', cursor: page.messages.length > 0 || page.gap ? from : page.cursor })
        if (page.gap) items.put({ type: 'gap', reason: page.reason, oldest: page.oldest })
        for (const shown of page.messages) items.put(itemOf(shown))
        cursor = page.cursor
      }
    }
    run().catch(() => items.put({ type: 'end' }))
    return { items, close: () => abort.abort() }
  },
}

const events: Transport = {
  name: 'SSE',
  read: ({ node, channels, from }) => {
    const items = new Inbox<Item>()
    const query = [...channels.map((channel) => `channel=${encodeURIComponent(channel)}`), `from=${from}`].join('&')
    const reader = new EventReader(portOf(node), `/main/bus/events?${query}`)
    reader.events.each(({ type, data }) => {
      const fields = JSON.parse(data)
      if (type === 'position') items.put({ type: 'at', cursor: fields.cursor })
      else if (type === 'message') items.put(itemOf(fields))
      else if (type === 'gap') items.put({ type: 'gap', reason: fields.reason, oldest: fields.oldest })
    })
    reader.head.then((head) => {
      if (!head.startsWith('HTTP/1.1 200'))
        items.put({ type: 'refused', code: /"code":"(\w+)"/.exec(reader.rest)?.[1] ?? head })
    })
    reader.closed.then(() => items.put({ type: 'end' }))
    return { items, close: () => reader.close() }
  },
}

const socket: Transport = {
  name: 'WebSocket',
  read: ({ node, channels, from }) => {
    const items = new Inbox<Item>()
    const reader = new SocketReader(portOf(node), '/main/bus/socket')
    reader.frames.each(({ type, ...fields }) => {
      if (type === 'subscribed') items.put({ type: 'at', cursor: String(fields['cursor']) })
      else if (type === 'message') items.put(itemOf(fields as unknown as DeliveredMessage))
      else if (type === 'gap') items.put({ type: 'gap', reason: fields['reason'], oldest: fields['oldest'] })
      else if (type === 'error' && fields['subscription'] === 1)
        items.put({ type: 'refused', code: (fields['error'] as { code: string }).code })
    })
    reader.send({ type: 'subscribe', subscription: 1, channels, from }).catch(() => {})
    reader.closed.then(() => items.put({ type: 'end' }))
    return { items, close: () => reader.close() }
  },
}

interface Single extends Partial<DeliveredMessage> {
  readonly gap?: boolean
  readonly error?: { readonly code: string }
}

const tryton: Transport = {
  name: "Tryton's long-poll",
  bare: true,
  read: ({ node, channels, from }) => {
    const items = new Inbox<Item>()
    const abort = new AbortController()
    const run = async (): Promise<void> => {
      let last = from === 'earliest' ? null : from
      for (;;) {
        const { channel, message, gap, error } = (await ask(
          node,
          '',
          { channels, last_message: last },
          abort.signal,
        )) as Single
        if (error) return items.put(error.code === 'draining' ? { type: 'end' } : { type: 'refused', code: error.code })
        if (gap) items.put({ type: 'gap', reason: undefined, oldest: undefined })
        if (!channel || !message) continue
        items.put(itemOf({ channel, message }))
        last = message.message_id
      }
    }
    run().catch(() => items.put({ type: 'end' }))
    return { items, close: () => abort.abort() }
  },
}

export const transports: readonly Transport[] = [tryton, poll, events, socket]
