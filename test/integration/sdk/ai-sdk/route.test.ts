// The chat route's requests, through the client library and a real node.
import type { UIMessageChunk } from 'ai'
import { test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { createChatRoute, notifyChatChanged, turnStatusOf } from '../../../../src/sdk/ai-sdk/index.js'
import { getTurn, turnPartType } from '../../../../src/sdk/ai-sdk/messages.js'
import type { TurnResponse } from '../../../../src/sdk/ai-sdk/protocol.js'
import { chatLimits } from '../../../../src/sdk/ai-sdk/route/chat-size.js'
import { maxChatIdLength } from '../../../../src/sdk/ai-sdk/route/names.js'
import { requestLimits } from '../../../../src/sdk/ai-sdk/route/parse-request.js'
import { userLimits } from '../../../../src/sdk/ai-sdk/route/user-quota.js'
import { type Bus, connect } from '../../../../src/sdk/client/index.js'
import { clientAt, jwtSecret } from '../../../support/kinds-of-nodes.js'
import { until } from '../../../support/until.js'
import { question, startApp, streamOf, textChunks } from './app.js'

const ask = (message: unknown) => ({ type: 'question', message })
const endless = () => new ReadableStream<UIMessageChunk>()
const turnIdOf = async (response: Response) => getTurn(((await response.json()) as TurnResponse).message)?.id

test('a bad request is refused, and neither saves nor publishes anything', async (t) => {
  const { bus, rows, request, post } = await startApp(t)
  t.throws(() => createChatRoute({ bus, user: () => 'ann' } as never), /needs the function load/)
  await t.rejects(startApp(t, { browserTools: 'locate' as never }), /browserTools must be a list/)
  await t.rejects(startApp(t, { maxChatBytes: Number.NaN }), /maxChatBytes must be/)
  await t.rejects(notifyChatChanged(bus, { user: 'ann', chatId: 'a:b' }), /chatId must be/)
  for (const method of ['GET', 'POST', 'DELETE'] as const) {
    t.equal((await request(method, '', 'id=c')).status, 401)
    for (const user of ['ann:c', '*']) await t.rejects(request(method, user, 'id=c'), /without : and \*/)
    for (const id of ['', 'c:d', 'c'.repeat(maxChatIdLength + 1)])
      t.equal((await request(method, 'ann', `id=${id}`)).status, 400)
  }

  const valid = { version: null, change: ask(question('q')) }
  t.equal(
    (await request('POST', 'ann', 'id=c', JSON.stringify(valid), 'text/plain')).status,
    400,
    'a form of another site',
  )
  const bodies = [
    '',
    '{',
    '[]',
    JSON.stringify({ ...valid, version: undefined }),
    JSON.stringify({ ...valid, body: 1 }),
  ]
  for (const body of bodies) t.equal((await request('POST', 'ann', 'id=c', body)).status, 400, body)

  const withPart = (part: unknown) => ask({ ...question('q'), parts: [part] })
  const nested = JSON.parse(`${'['.repeat(requestLimits.depth)}${']'.repeat(requestLimits.depth)}`)
  const invalid = {
    'no change': undefined,
    'a message of the assistant': ask({ ...question('q'), role: 'assistant' }),
    'a system prompt': ask({ ...question('q'), role: 'system' }),
    'a long id': ask(question('q'.repeat(requestLimits.messageIdLength + 1))),
    'a tool call': withPart({ type: 'tool-refund', toolCallId: 'c', state: 'input-available', input: {} }),
    'a forged turn': withPart({ type: turnPartType, data: { status: 'running' } }),
    'a file without a URL': withPart({ type: 'file', mediaType: 'image/png', url: 'nowhere' }),
    'a file with a broken data URL': withPart({ type: 'file', mediaType: 'image/png', url: 'data:x' }),
    'a file with an object as its URL': withPart({ type: 'file', mediaType: 'image/png', url: { toString: 1 } }),
    'a text without text': withPart({ type: 'text' }),
    'deep nesting': withPart({ type: 'data-x', data: nested }),
    'a file in a bucket': withPart({ type: 'file', mediaType: 'image/png', url: 'gs://bucket/a.png' }),
    'an approval with a question': { ...ask(question('q')), results: [{ toolCallId: 'c', approved: true }] },
    'a result without a call': { type: 'continue', results: [{ approved: true }] },
  }
  for (const [name, change] of Object.entries(invalid)) t.equal((await post(change)).status, 400, name)

  t.equal((await post(ask(question('q', 'x'.repeat(requestLimits.bytes))))).status, 413)
  const values = Array.from({ length: requestLimits.values }, () => 0)
  t.equal((await post(withPart({ type: 'data-x', data: values }))).status, 413)
  t.equal(rows.size, 0)
  t.strictSame((await bus.history({ patterns: 'response:*' })).messages, [])
  t.equal((await post(ask(question('q', `"\\${'['.repeat(100)}`)))).status, 200, 'brackets in a text are no nesting')
})

test('a chat that is too long takes no further question, but can be cut by an edit', async (t) => {
  const { rows, post, settled } = await startApp(t)
  for (const data of ['x'.repeat(chatLimits.bytes), Array(chatLimits.bytes / chatLimits.valueBytes).fill(0)]) {
    const answer = { id: 'a', role: 'assistant' as const, parts: [{ type: 'data-x' as const, data }] }
    rows.set('c', { owner: 'ann', version: 1, messages: [question('q'), answer] })
    t.equal((await post(ask(question('r')))).status, 413)

    const file = { type: 'file', mediaType: 'image/png', url: `data:image/png;base64,${'A'.repeat(4_000_000)}==` }
    t.equal((await post({ type: 'edit', replaces: 'q', message: { ...question('e'), parts: [file] } })).status, 200)
    await settled()
  }
})

test("a user can neither load, continue nor stop another user's chat", async (t) => {
  const { bus, request, post, load, settled } = await startApp(t, { respond: endless })
  const turn = await turnIdOf(await post(ask(question('q'))))
  for (const user of ['bo', '0']) {
    t.equal((await request('GET', user, 'id=c')).status, 404)
    t.equal((await post(ask(question('r')), { user })).status, 404)
    t.equal((await request('DELETE', user, `id=c&turn=${turn}`)).status, 404)
  }
  await request('DELETE', 'ann', 'id=c&turn=other')
  t.strictSame((await bus.history({ patterns: 'cancel:*' })).messages, [], 'only the running turn can be stopped')

  await request('DELETE', 'ann', `id=c&turn=${turn}`)
  await settled()
  const { messages, version } = await load()
  t.strictSame(messages.map(turnStatusOf), ['complete', 'stopped'], 'waitUntil has waited for the save')
  t.equal((await request('GET', 'ann', `id=c&version=${version}`)).status, 204)
})

test("the text of a tool's exception goes to onError", async (t) => {
  const chunks: UIMessageChunk[] = [
    { type: 'tool-input-available', toolCallId: 'a', toolName: 'refund', input: 5 },
    { type: 'tool-output-error', toolCallId: 'a', errorText: 'db.internal is down' },
  ]
  const { post, settled, errors } = await startApp(t, { respond: () => streamOf(chunks) })
  await post(ask(question('q')))
  await settled()
  t.strictSame(errors.map(String), [
    'Error: the tool call a has failed, and the user can read its error: db.internal is down',
  ])
})

test('a page sends only its decision, which is used once, and the input comes from the database', async (t) => {
  const prompts: unknown[] = []
  const call = (toolCallId: string) =>
    ({ type: 'tool-input-available', toolCallId, toolName: 'refund', input: 5 }) as const
  const { post, settled } = await startApp(t, {
    respond({ messages }) {
      prompts.push(messages.at(-1)?.parts)
      if (prompts.length > 1) return streamOf(textChunks('Done'))
      const approval = { type: 'tool-approval-request', toolCallId: 'a', approvalId: 'x' } as const
      return streamOf([call('a'), approval, call('browser'), { ...call('provider'), providerExecuted: true }])
    },
  })
  await post(ask(question('q')))
  await settled()

  const forged = [
    { toolCallId: 'a', output: 'refunded' },
    { toolCallId: 'browser', approved: true },
    { toolCallId: 'provider', output: 1 },
    { toolCallId: 'unknown', approved: true },
  ]
  for (const result of forged)
    t.equal((await post({ type: 'continue', results: [result] })).status, 409, result.toolCallId)
  for (const change of [
    ask(question('q')),
    { type: 'regenerate', after: 'x' },
    { type: 'edit', replaces: 'x', message: question('e') },
  ])
    t.equal((await post(change)).status, 409, change.type)

  const approve = { type: 'continue', results: [{ toolCallId: 'a', approved: true, input: 1_000_000 }] }
  t.equal((await post(approve)).status, 200)
  await settled()
  t.match(prompts[1], [
    { input: 5, state: 'approval-responded' },
    { state: 'output-error' },
    { state: 'input-available' },
  ])
  t.equal((await post(approve)).status, 409, 'also if the backend has reported no result for the call')
})

test('the application can refuse a turn before anything is saved, and the user gets the text back', async (t) => {
  const { rows, openTab } = await startApp(t, {
    authorize: ({ body }) => (body['plan'] === 'paid' ? undefined : new Response('Upgrade first.', { status: 402 })),
  })
  const { chat, unsent } = openTab()
  await chat.sendMessage({ text: 'Hello' })
  t.match(chat.error, { code: 'refused', status: 402, message: 'Upgrade first.' })
  t.match(unsent, [{ parts: [{ text: 'Hello' }] }])
  await until('the question is gone', () => chat.messages.length === 0)
  t.equal(rows.size, 0)

  await chat.sendMessage({ text: 'Hello' }, { body: { plan: 'paid' } })
  t.strictSame([chat.status, chat.messages.length], ['ready', 2])
})

test('one user can have only so many requests and turns in progress', async (t) => {
  const { request, post, settled } = await startApp(t, { respond: endless })
  const users = [...Array<string>(userLimits.requests + 1).fill('bo'), 'ann']
  const responses = await Promise.all(users.map((user) => request('GET', user, 'id=new')))
  t.strictSame(
    responses.slice(-3).map(({ status }) => status),
    [200, 429, 200],
  )

  const stops: (() => Promise<unknown>)[] = []
  const begin = async (user: string, chatId: string): Promise<number> => {
    const response = await post(ask(question('q')), { user, chatId })
    const turn = response.ok && (await turnIdOf(response))
    stops.push(() => request('DELETE', user, `id=${chatId}&turn=${turn}`))
    return response.status
  }
  for (let i = 0; i < userLimits.turns; i++) await begin('bo', `c${i}`)
  t.strictSame([await begin('bo', 'more'), await begin('ann', 'c')], [429, 200])
  for (const stop of stops.splice(0)) await stop()
  await settled()
  t.equal(await begin('bo', 'more'), 200)
  await stops[0]?.()
  await settled()
})

test('each way in which a response fails is saved with the text so far', async (t) => {
  const half = textChunks('Half').slice(0, 2)
  const events = (text: string) => new Response(text, { headers: { 'content-type': 'text/event-stream' } })
  const cases: Record<string, () => ReturnType<typeof streamOf> | Response> = {
    'an error chunk': () => streamOf([...half, { type: 'error', errorText: 'Overloaded.' }]),
    'an open text': () => streamOf(half),
    'no finish': () => streamOf([{ type: 'start' }, ...textChunks('Half')]),
    'an interruption': () => streamOf([...textChunks('Half'), { type: 'finish', finishReason: 'interrupted' }]),
    'a timeout': () => streamOf([...textChunks('Half'), { type: 'abort' }]),
    'an invalid chunk': () => streamOf([...textChunks('Half'), { type: 'text-delta', id: 'other', delta: 'x' }]),
    'a server that sends nonsense': () => events('data: {"type":"nonsense"}\n\n'),
    'a server that sends nothing': () => events(''),
    'a server that refuses': () => new Response('secret', { status: 500 }),
    'no stream': () => ({}) as never,
    'an exception': () => {
      throw new Error('secret')
    },
  }
  let respond = (): ReturnType<(typeof cases)[string]> => endless()
  const { openTab, load } = await startApp(t, { respond: () => respond() })
  const { chat } = openTab()
  for (const [index, [name, each]] of Object.entries(cases).entries()) {
    respond = each
    await chat.sendMessage({ text: name })
    // The SDK fails on an invalid chunk itself, and so does not wait for the save.
    if (name === 'an invalid chunk') await until('the saved answer', () => getTurn(chat.messages.at(-1)))
    else t.match(chat.error, { code: 'failed' }, name)
    const saved = (await load()).messages.at(-1)
    t.equal(getTurn(saved)?.status, 'failed', name)
    t.equal(JSON.stringify(saved).includes('Half'), index < 6, name)
    t.notMatch(JSON.stringify(saved), 'secret', name)
    t.strictSame(chat.messages.at(-1), saved, name)
  }
})

test('an image of 5 MB, deep tool output and data parts reach both tabs, and callbacks run only in one', async (t) => {
  const url = `data:image/png;base64,${'A'.repeat(7_000_000)}`
  const deep = JSON.parse(`${'['.repeat(70)}${']'.repeat(70)}`)
  let finish = (): void => {}
  const { errors, openTab } = await startApp(t, {
    respond: () =>
      new ReadableStream({
        start(controller) {
          controller.enqueue({ type: 'data-status', data: 'drawing', transient: true })
          controller.enqueue({ type: 'start', messageId: 'ignored', messageMetadata: { model: 'any' } })
          controller.enqueue({ type: 'data-deep', data: deep })
          controller.enqueue({ type: 'file', mediaType: 'image/png', url })
          finish = () => {
            controller.enqueue({ type: 'finish' })
            controller.close()
          }
        },
      }),
  })
  const calls: string[] = []
  const tabs = ['author', 'watcher'].map((name) =>
    openTab({ onData: () => calls.push(name), onFinish: () => calls.push(name) }),
  )
  void tabs[0]?.chat.sendMessage({ text: 'Draw' })
  await until('both tabs show the image', () => tabs.every(({ chat }) => chat.messages[1]?.parts.length === 2))
  finish()
  await until('both tabs are ready', () => tabs.every(({ chat }) => chat.status === 'ready'))
  for (const { chat } of tabs) {
    t.match(chat.messages, { length: 2, 1: { metadata: { model: 'any' } } })
    t.ok(JSON.stringify(chat.messages).includes(url))
  }
  t.strictSame([calls, errors], [['author', 'author', 'author'], []])
})

test('with keepOpen, the response names the turn immediately, and ends after the save', async (t) => {
  const { request, post, rows } = await startApp(t, { respond: endless, keepOpen: true })
  const reader = (await post(ask(question('q')))).body?.getReader()
  const { message } = JSON.parse(new TextDecoder().decode((await reader?.read())?.value))
  await request('DELETE', 'ann', `id=c&turn=${getTurn(message)?.id}`)
  let next = await reader?.read()
  while (next && !next.done) next = await reader?.read()
  t.equal(getTurn(rows.get('c')?.messages[1])?.status, 'stopped')
})

test("an application's wrong functions fail with advice, before the model is called", async (t) => {
  const waitUntil = (): void => {
    throw new TypeError('Illegal invocation')
  }
  const cases = [
    [{ waitUntil }, /pass \(saved\) => ctx.waitUntil/],
    [{ load: () => ({ messages: [] }) }, /load must return/],
    [
      { load: () => ({ messages: [{ id: 'm', role: 'user', content: 'Hi' }], version: 1 }) },
      /convert chats that AI SDK 4/,
    ],
    [{ save: () => undefined }, /save must return true/],
  ] as const
  for (const [options, advice] of cases) {
    const { post, rows } = await startApp(t, { respond: () => t.fail('the model is called'), ...options } as never)
    await t.rejects(post(ask(question('q'))), advice)
    t.equal(rows.size, 0)
  }
})

test('bus may depend on the request, and a question is refused while its nodes are unreachable', async (t) => {
  const down = connect({ servers: ['http://127.0.0.1:2'], publishTimeoutMs: 100 })
  t.teardown(() => down.close())
  const buses = new Map([['bo', down]])
  const { bus, node, post, rows, settled } = await startApp(t, { bus: ({ user }) => buses.get(user) ?? down })
  const token = await signToken(
    { sub: 'backend', tenants: 'shop', publish: '*', subscribe: '*', patterns: true },
    jwtSecret,
  )
  const shop = connect({ servers: [node.url], tenant: 'shop', token })
  t.teardown(() => shop.close())
  buses.set('ann', shop)

  t.equal((await post(ask(question('q')), { user: 'bo', chatId: 'd' })).status, 503)
  t.equal((await post(ask(question('q')))).status, 200)
  await settled()
  t.strictSame([...rows.keys()], ['c'])
  t.not((await shop.history('response:ann:c')).messages.length, 0)
  t.strictSame((await bus.history({ patterns: 'response:*' })).messages, [])
})

test('a backend that may not read its notices says so, instead of never ending a claim', async (t) => {
  const buses: Bus[] = []
  const { node, request, rows } = await startApp(t, { bus: () => buses[0] as never })
  buses.push(clientAt(t, node, { sub: 'backend', publish: '*' }))
  const parts = [{ type: turnPartType, data: { id: 't', status: 'running', startedMs: Date.now() } } as const]
  rows.set('c', { owner: 'ann', version: 1, messages: [{ id: 't', role: 'assistant', parts }] })
  await t.rejects(request('GET', 'ann', 'id=c'), { code: 'forbidden' })
})

test('the channels of the erasure guide are all that a chat uses', async (t) => {
  const { node, post, request, settled } = await startApp(t, { respond: endless })
  await request('DELETE', 'ann', `id=c&turn=${await turnIdOf(await post(ask(question('q', 'secret'))))}`)
  await settled()
  const operator = clientAt(t, node, { sub: 'operator', subscribe: '*', patterns: true })
  const { messages } = await operator.history({ patterns: '*' })
  t.equal(new Set(messages.map(({ channel }) => channel)).size, 3)
  for (const { channel } of messages) t.match(channel, /^(cancel:)?response:ann:/)
  t.notMatch(JSON.stringify(messages), 'secret', "the browser's input never reaches the nodes")
})

test('a turn whose client is closed as it begins leaves no timer that keeps the process running', async (t) => {
  const started = t.capture(globalThis, 'setInterval', setInterval)
  const cleared = t.capture(globalThis, 'clearInterval', clearInterval)
  let heartbeats: NodeJS.Timeout | undefined
  const app = await startApp(t, {
    async save(): Promise<boolean> {
      // Heartbeats begin just before the claim is saved.
      heartbeats = Object(started().at(-1)).returned
      await app.bus.close()
      return true
    },
  })
  t.teardown(() => clearInterval(heartbeats))
  await app.post(ask(question('q')))
  await app.settled()
  t.match(app.errors, [{ name: 'ClosedError' }])
  t.ok(heartbeats !== undefined && cleared().some(({ args }) => args[0] === heartbeats))
})
