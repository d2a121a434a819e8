// How much of the backend's memory one user can hold.
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import type { UIMessageChunk } from 'ai'
import { test } from 'tap'
import { getTurn } from '../../../../src/sdk/ai-sdk/messages.js'
import { chatLimits } from '../../../../src/sdk/ai-sdk/route/chat-size.js'
import { userLimits } from '../../../../src/sdk/ai-sdk/route/user-quota.js'
import { answer, question, startApp } from './app.js'

const maxChatBytes = 1_000_000
const createRow = (bytes = 0.9 * maxChatBytes) => ({
  owner: 'ann',
  version: 1,
  messages: [question('q', 'x'.repeat(bytes))],
})
const ask = { type: 'question', message: question('r') }

test('a response counts against its user until it has been read or cancelled', async (t) => {
  const { rows, request } = await startApp(t, { maxChatBytes })
  rows.set('c', createRow())
  const unread: Response[] = []
  const load = async (user = 'ann', chatId = 'c'): Promise<number> => {
    const response = await request('GET', user, `id=${chatId}`)
    unread.push(response)
    return response.status
  }
  for (let i = 0; i < userLimits.chats; i++) t.equal(await load(), 200)
  t.strictSame([await load(), await load('bo', 'other')], [429, 200])

  t.match(await unread[0]?.json(), { messages: { length: 1 } })
  t.strictSame([await load(), await load()], [200, 429])
  await unread[1]?.body?.cancel()
  t.strictSame([await load(), await load()], [200, 429])
})

test('with keepOpen, the response to a continuation counts until it has been read', async (t) => {
  const { rows, post, settled } = await startApp(t, { maxChatBytes, keepOpen: true })
  rows.set('c', { ...createRow(), messages: [answer('a', 'x'.repeat(0.9 * maxChatBytes))] })
  const continueAnswer = async (): Promise<Response> => {
    const response = await post({ type: 'continue', results: [] })
    await settled()
    return response
  }
  const first = await continueAnswer()
  for (let i = 1; i < userLimits.chats; i++) t.equal((await continueAnswer()).status, 200)
  t.equal((await continueAnswer()).status, 429)

  t.match(await first.json(), { message: { id: 'a' } })
  t.equal((await continueAnswer()).status, 200)
})

test("a user's requests load only a few chats at a time, and the others wait", async (t) => {
  let loading = 0
  let most = 0
  const { request } = await startApp(t, {
    maxChatBytes,
    async load() {
      loading++
      most = Math.max(most, loading)
      await yieldToEventLoop()
      loading--
      return createRow()
    },
  })
  const responses = await Promise.all(
    Array.from({ length: userLimits.requests }, () => request('GET', 'ann', 'id=c&version=1')),
  )
  t.strictSame([most, new Set(responses.map(({ status }) => status))], [userLimits.chats, new Set([204])])
})

test('running turns hold only a few large chats, and can still be stopped', async (t) => {
  const { rows, post, request, settled } = await startApp(t, {
    maxChatBytes,
    respond: () => new ReadableStream<UIMessageChunk>(),
  })
  const ids = Array.from({ length: userLimits.chats + 1 }, (_, index) => `c${index}`)
  const statuses: number[] = []
  for (const chatId of ids) {
    rows.set(chatId, createRow())
    statuses.push((await post(ask, { chatId })).status)
  }
  t.strictSame(statuses, [...Array(userLimits.chats).fill(200), 429])
  for (const id of ids) {
    const turn = getTurn(rows.get(id)?.messages.at(-1))?.id
    t.equal((await request('DELETE', 'ann', `id=${id}&turn=${turn}`)).status, 204)
  }
  await settled()
})

test('edits that fail cannot grow a chat without bound', async (t) => {
  const { rows, post } = await startApp(t, { maxChatBytes })
  rows.set('c', createRow(chatLimits.withReplaced * maxChatBytes))
  t.equal((await post({ type: 'edit', replaces: 'q', message: question('e') })).status, 413)
})

test('five tables of 2,000 rows fit a chat by default, and maxChatBytes sets the limit', async (t) => {
  const data = Array(5).fill(Array(2000).fill(Object.fromEntries([...'abcdefghij'].map((name) => [name, 1]))))
  for (const [options, status] of [
    [{}, 200],
    [{ maxChatBytes }, 413],
  ] as const) {
    const { rows, post, settled } = await startApp(t, options)
    rows.set('c', { owner: 'ann', version: 1, messages: [{ ...answer('a'), parts: [{ type: 'data-tables', data }] }] })
    t.equal((await post(ask)).status, status)
    await settled()
  }
})
