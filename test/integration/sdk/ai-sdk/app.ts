// An application with a chat route, on a real node with tokens. Its database is a map, and tests write its responses.
import { Chat } from '@ai-sdk/react'
import type { UIMessage, UIMessageChunk } from 'ai'
import type { Test } from 'tap'
import {
  CarillonChatTransport,
  type ChatRoute,
  type ChatRouteOptions,
  createChatRoute,
} from '../../../../src/sdk/ai-sdk/index.js'
import type { ChatState } from '../../../../src/sdk/ai-sdk/protocol.js'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { clientAt, jwtSecret } from '../../../support/kinds-of-nodes.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

export const question = (id: string, text = 'Hello'): UIMessage => ({
  id,
  role: 'user',
  parts: [{ type: 'text', text }],
})

export const answer = (id: string, text = 'Hi'): UIMessage => ({ ...question(id, text), role: 'assistant' })

export const textsOf = (messages: readonly UIMessage[] = []): string[] =>
  messages.map(({ parts }) => parts.map((part) => (part.type === 'text' ? part.text : '')).join(''))

export const streamOf = (chunks: readonly UIMessageChunk[]): ReadableStream<UIMessageChunk> =>
  new ReadableStream({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk)
      controller.close()
    },
  })

export const textChunks = (delta: string): UIMessageChunk[] => [
  { type: 'text-start', id: 't' },
  { type: 'text-delta', id: 't', delta },
  { type: 'text-end', id: 't' },
]

export const startApp = async (t: Test, options: Partial<ChatRouteOptions> = {}) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, channelRetention: ['response:*=100000:10m'] })
  const node = { name: '', url, transport: 'ws' } as const
  const all = ['response:*', 'cancel:*']
  const bus = clientAt(t, node, {
    sub: 'backend',
    publish: all,
    subscribe: all,
    patterns: true,
    revoke: true,
    purge: true,
  })

  const rows = new Map<string, { owner: string; messages: UIMessage[]; version: number }>()
  const errors: unknown[] = []
  const turns: Promise<void>[] = []
  const route = createChatRoute<UIMessage, string | number>({
    bus,
    user: ({ headers }) => (headers.get('user') === '0' ? 0 : headers.get('user')),
    load: ({ user, chatId }) => {
      const row = rows.get(chatId)
      return row && row.owner !== user ? new Response('No such chat.', { status: 404 }) : structuredClone(row)
    },
    save: ({ user, chatId, messages, version }) => {
      if (rows.get(chatId)?.version !== version) return false
      rows.set(chatId, {
        owner: user,
        messages: JSON.parse(JSON.stringify(messages)),
        version: Number(version ?? 0) + 1,
      })
      return true
    },
    respond: () => streamOf(textChunks('Hi')),
    waitUntil: (saved) => turns.push(saved),
    onError: (error) => errors.push(error),
    ...options,
  })

  const request = (method: keyof ChatRoute, user: string, query: string, body?: string, type = 'application/json') =>
    route[method](
      new Request(`http://app/?${query}`, { method, headers: { user, 'content-type': type }, body: body ?? null }),
    )

  /** Posts a change that follows the chat's current version. */
  const post = (change: unknown, { user = 'ann', chatId = 'c' } = {}) => {
    const version = rows.get(chatId)?.version ?? null
    return request('POST', user, `id=${chatId}`, JSON.stringify({ version, change }))
  }

  const load = async (user = 'ann'): Promise<ChatState> =>
    (await request('GET', user, 'id=c')).json() as Promise<ChatState>

  /** Opens the chat `c` as Ann. */
  const openTab = (init: Partial<ConstructorParameters<typeof Chat<UIMessage>>[0]> = {}, ownBus?: Bus) => {
    /** The bodies of the responses to GET. */
    const downloads: string[] = []
    const loading = { hasEnded: false }
    const unsent: UIMessage[] = []
    const transport = new CarillonChatTransport({
      bus: ownBus ?? clientAt(t, node, { sub: 'ann', subscribe: 'response:ann:*' }),
      api: 'http://app/chat?v=1',
      fetch: async (url, init) => {
        const headers = new Headers(init.headers)
        headers.set('user', 'ann')
        const response = await route[init.method as keyof ChatRoute](new Request(url, { ...init, headers }))
        if (init.method === 'GET') downloads.push(await response.clone().text())
        return response
      },
      onLoadEnd: () => {
        loading.hasEnded = true
      },
      onUnsent: (message) => unsent.push(message),
    })
    const chat = new Chat<UIMessage>({ id: 'c', transport, ...init })
    t.teardown(transport.follow(chat))
    const loaded = () => until('the first load has ended', () => loading.hasEnded)
    return { chat, transport, unsent, downloads, loaded }
  }

  const settled = async (): Promise<void> => void (await Promise.all(turns))
  return { bus, node, rows, errors, request, post, load, openTab, settled }
}
