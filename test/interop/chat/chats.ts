// What the tests of the chat guide share: its code blocks, a store, and a tab that needs no browser.
import { isDeepStrictEqual } from 'node:util'
import { Chat } from '@ai-sdk/react'
import { isToolUIPart, lastAssistantMessageIsCompleteWithApprovalResponses, type UIMessage } from 'ai'
import type { Test } from 'tap'
import {
  CarillonChatTransport,
  type ChatRoute,
  type ChatRouteOptions,
  type ChatTransportOptions,
  type SavedChat,
  turnStatusOf,
} from '../../../src/sdk/ai-sdk/index.js'
import { type Client, connect } from '../../../src/sdk/client/index.js'
import { serve } from '../../support/serve.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { blockWith } from '../docs/markdown.js'

export const guide = (text: string): string => blockWith('docs/guides/ai-chat.md', text)

export const textOf = ({ parts }: UIMessage): string =>
  parts.map((part) => (part.type === 'text' ? part.text : '')).join('')

/** Describes a message by its text, the states of its tool calls, and its status unless that is `complete`. */
export const summaryOf = (message: UIMessage): string => {
  const states = message.parts.filter(isToolUIPart).map(({ state }) => ` [${state}]`)
  const status = turnStatusOf(message)
  return `${textOf(message)}${states.join('')}${status === 'complete' ? '' : ` (${status})`}`
}

/** Waits until `read` returns this value. Its error shows the last value instead. */
export const becomes = async (read: () => Promise<unknown>, expected: unknown): Promise<void> => {
  let actual: unknown
  await until(JSON.stringify(expected), async () => {
    actual = await read()
    return isDeepStrictEqual(actual, expected)
  }).catch((cause) => {
    throw new Error(`${JSON.stringify(actual)} has not become ${JSON.stringify(expected)}`, { cause })
  })
}

/** Returns a client of this node, which closes when the test ends. */
export const connectTo = (t: Test, url: string): Client => {
  const bus = connect({ ...unhurried, servers: [url], onError: () => {} })
  t.teardown(() => bus.close())
  return bus
}

/** Returns a route's options for the user Ann, whose chats are kept in `chats`. */
export const storeIn = (chats: Map<string, SavedChat>): Pick<ChatRouteOptions, 'user' | 'load' | 'save'> => ({
  user: () => 'ann',
  load: ({ chatId }) => chats.get(chatId),
  save({ chatId, messages, version }) {
    if (chats.get(chatId)?.version !== version) return false
    chats.set(chatId, { messages, version: crypto.randomUUID() })
    return true
  },
})

/** Passes a request to the route's handler for its method. */
export const callRoute = (route: ChatRoute, url: string, init: RequestInit): Promise<Response> =>
  route[init.method as keyof ChatRoute](new Request(new URL(url, 'http://app'), init))

/**
 * Serves a route at `/api/chat`, and these scripts. The page at `/NAME` runs the script `/NAME.js`. Returns the origin.
 */
export const serveApp = async (t: Test, route: ChatRoute, scripts: Record<string, string>): Promise<string> => {
  const { host } = await serve(t, async (request, response) => {
    const { url = '', method = '' } = request
    if (!url.startsWith('/api/chat')) {
      response.end(
        scripts[url] ?? `<!doctype html><meta charset="utf-8"><main></main><script src="${url}.js"></script>`,
      )
      return
    }
    const headers = { 'content-type': request.headers['content-type'] ?? '' }
    const body = method === 'POST' ? request : null
    const result = await callRoute(route, url, { method, headers, body, duplex: 'half' })
    response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text())
  })
  return `http://${host}`
}

/** Opens a chat with the SDK's own class, in the test's process. */
export const openTab = (t: Test, id: string, options: ChatTransportOptions) => {
  const transport = new CarillonChatTransport(options)
  const chat = new Chat({ id, transport, sendAutomaticallyWhen: lastAssistantMessageIsCompleteWithApprovalResponses })
  t.teardown(transport.follow(chat))

  const shows = (summary: string) =>
    until(`the tab shows ${summary}`, () => chat.messages.slice(-1).map(summaryOf).includes(summary))
  const isIdle = () => until('the turn is over', () => chat.status === 'ready' || chat.status === 'error')
  return { chat, transport, shows, isIdle }
}
