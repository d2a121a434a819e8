// The AI SDK and TanStack AI on a real node. `sdks.test.ts` puts the guide's code beside this file, and runs it.
import assert from 'node:assert/strict'
import { after, beforeEach, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Chat } from '@ai-sdk/react'
import { toServerSentEventsResponse } from '@tanstack/ai'
import {
  convertToModelMessages,
  createUIMessageStream,
  jsonSchema,
  stepCountIs,
  streamText,
  toUIMessageStream,
} from 'ai'
import { CarillonChatTransport, createChatRoute } from 'carillon/ai-sdk'
import { readStream } from 'carillon/streams'
import { createAdapter } from './adapter.js'
import { bus } from './bus.js'
import { model, textOf } from './model.js'

after(() => bus.close())
beforeEach(() => Object.assign(model, { allowed: Number.POSITIVE_INFINITY, aborts: 0, isBroken: false }))

const until = async (holds) => {
  while (!holds()) await sleep(5)
}

const saved = new Map()
const requests = []
const route = createChatRoute({
  bus,
  user: () => 'ann',
  async respond({ chatId, messages, messageId, signal, body }) {
    const weather = {
      inputSchema: jsonSchema({ type: 'object' }),
      ...(body.tool === 'server' && { execute: () => 'rain', needsApproval: body.needsApproval }),
    }
    const prompt = await convertToModelMessages(messages)
    const tools = body.tool ? { weather } : undefined
    const { stream } = streamText({
      model: 'any',
      prompt,
      tools,
      abortSignal: signal,
      stopWhen: stepCountIs(3),
      onError() {},
    })
    if (body.status)
      return createUIMessageStream({
        execute({ writer }) {
          writer.write({ type: 'data-status', data: body.status })
          writer.merge(toUIMessageStream({ stream }))
        },
      })
    const onEnd = ({ messages }) => void saved.set(chatId, messages)
    return toUIMessageStream({ stream, originalMessages: messages, generateMessageId: () => messageId, onEnd })
  },
})

const fetch = (url, init) => requests.push(init.method) && route[init.method](new Request(url, init))

const openChat = (id, options = {}) => {
  const transport = new CarillonChatTransport({ bus, api: 'http://app/chat?v=1', fetch, ...options })
  return Object.assign(new Chat({ id, transport, messages: structuredClone(saved.get(id)) }), { own: transport })
}

const describe = ({ type, text, output, state }) => `${type} ${text ?? output ?? state}`
const answers = (chat) =>
  chat.messages
    .filter(({ role }) => role === 'assistant')
    .map(({ parts }) => parts.filter(({ type }) => type !== 'step-start').map(describe))

const thought = 'reasoning I must look.'
const whole = `text ${textOf(60)}`
const hasWords = (chat, count) => until(() => answers(chat).at(-1)?.at(-1) === `text ${textOf(count)}`)

test('reasoning and tool parts arrive, and a replay replaces the saved message', async () => {
  const chat = openChat('tools')
  await chat.resumeStream()
  await chat.sendMessage({ text: 'Weather?' }, { body: { tool: 'server' } })
  const later = openChat('tools')
  await later.resumeStream()
  for (const each of [chat, later]) assert.deepEqual(answers(each), [[thought, 'tool-weather rain', whole]])
  assert.deepEqual(later.messages[1].parts[2].input, { city: 'Ghent' })
})

test('a response with data before its start is one message, also when it is replayed', async () => {
  const [chat, later] = [openChat('data'), openChat('data')]
  await chat.sendMessage({ text: 'Hi' }, { body: { status: 'searching' } })
  await later.resumeStream()
  for (const each of [chat, later]) assert.deepEqual(answers(each), [['data-status undefined', whole]])
})

test('a resumed continuation neither replaces nor repeats the earlier parts of its message', async () => {
  const [chat, body] = [openChat('continued'), { tool: 'browser' }]
  await chat.sendMessage({ text: 'Weather?' }, { body })
  await chat.addToolOutput({ tool: 'weather', toolCallId: 'c', output: 'sun' })
  model.allowed = 5
  const sending = chat.sendMessage(undefined, { body })
  await hasWords(chat, 5)
  const during = openChat('continued')
  const resuming = during.resumeStream()
  await hasWords(during, 5)
  model.allowed = 60
  await Promise.all([sending, resuming])
  const later = openChat('continued')
  await later.resumeStream()
  assert.deepEqual(answers(during), [[thought, 'tool-weather input-available'], [whole]])
  for (const each of [chat, later]) assert.deepEqual(answers(each), [[thought, 'tool-weather sun', whole]])
})

for (const approved of [true, false])
  test(`a response that continues after an approval (${approved}) resumes, whatever the page has loaded`, async () => {
    const id = `approval-${approved}`
    const [chat, body] = [openChat(id), { tool: 'server', needsApproval: true }]
    await chat.sendMessage({ text: 'Weather?' }, { body })
    const asked = structuredClone(chat.messages)
    await chat.addToolApprovalResponse({ id: chat.lastMessage.parts.at(-1).approval.id, approved })
    const answered = structuredClone(chat.messages)
    model.allowed = 5
    const sending = chat.sendMessage(undefined, { body })
    await hasWords(chat, 5)
    const pages = [answered, asked, []].map((messages) => Object.assign(openChat(id), { messages }))
    const resuming = pages.map((page) => page.resumeStream())
    await until(() => pages.every((page) => page.error || answers(page).at(-1)?.at(-1) === `text ${textOf(5)}`))
    model.allowed = 60
    await Promise.all([sending, ...resuming])
    assert.deepEqual(
      pages.map(({ error }) => error?.message),
      [undefined, undefined, undefined],
    )
    const tool = `tool-weather ${approved ? 'rain' : 'output-denied'}`
    assert.deepEqual(answers(chat), [[thought, tool, whole]])
    assert.deepEqual(JSON.parse(JSON.stringify(pages[0].messages)), JSON.parse(JSON.stringify(chat.messages)))
    assert.deepEqual(answers(pages[1]), [
      [thought, 'tool-weather approval-requested'],
      [tool, whole],
    ])
    assert.deepEqual(answers(pages[2]), [[tool, whole]])
  })

test('a stop before the route has answered still aborts the model', async () => {
  model.allowed = 1
  const chat = openChat('early', {
    fetch: async (url, init) => {
      if (init.method === 'POST') await sleep(0).then(() => chat.stop())
      return fetch(url, init)
    },
  })
  await chat.sendMessage({ text: 'Hi' })
  await until(() => model.aborts > 0 || saved.has('early'))
  assert.equal(chat.status, 'ready')
})

test('a stop cancels its response although the next request follows immediately', async () => {
  model.allowed = 5
  const chat = openChat('again')
  void chat.sendMessage({ text: 'Hi' })
  await hasWords(chat, 5)
  const from = requests.length
  void chat.stop()
  const sending = chat.sendMessage({ parts: [{ type: 'text', text: 'No, wait' }] })
  await until(() => answers(chat).length === 2)
  assert.deepEqual(requests.slice(from), ['POST', 'DELETE'])
  await until(() => model.aborts === 1)
  model.allowed = 60
  await sending
  assert.deepEqual(answers(chat), [[`text ${textOf(5)}`], [whole]])
})

test('cancel waits for the route to name the response that is starting', async () => {
  model.allowed = 1
  const methods = []
  const chat = openChat('starting', {
    fetch: async (url, init) => {
      const cancelling = init.method === 'POST' && sleep(0).then(() => void chat.own.cancel('starting'))
      await cancelling
      return fetch(url, init).finally(() => methods.push(init.method))
    },
  })
  const sending = chat.sendMessage({ text: 'Hi' })
  await until(() => methods.length === 2)
  assert.deepEqual(methods, ['POST', 'DELETE'])
  await Promise.all([sending, until(() => saved.has('starting'))])
})

test('neither resuming twice nor a stop with cancelOnStop: false cancels, but cancel does', async () => {
  model.allowed = 5
  const [chat, other] = [openChat('kept', { cancelOnStop: false }), openChat('kept')]
  const from = requests.length
  void chat.sendMessage({ text: 'Hi' })
  await hasWords(chat, 5)
  await chat.stop()
  void other.resumeStream()
  await hasWords(other, 5)
  const resuming = other.resumeStream()
  model.allowed = 6
  await hasWords(other, 6)
  assert.deepEqual(requests.slice(from), ['POST', 'GET', 'GET'])
  await chat.own.cancel('kept')
  await Promise.all([resuming, until(() => model.aborts === 1)])
  assert.deepEqual([other.status, answers(other)], ['ready', [[`text ${textOf(6)}`]]])
})

test('an error of the model or the route is an error of the chat', async () => {
  model.isBroken = true
  const chats = [openChat('broken'), openChat('not valid')]
  for (const chat of chats) await chat.sendMessage({ text: 'Hi' })
  assert.deepEqual([chats[0].status, chats[1].status], ['error', 'error'])
  assert.match(chats[1].error.message, /chat's id/)
})

test("the guide's writer and reader carry the whole text, or report the model's error", async (t) => {
  const [log, error] = ['log', 'error'].map((name) => t.mock.method(console, name, () => {}).mock)
  await Promise.all([import('./write.js'), import('./read.js')])
  assert.deepEqual([log.calls.map((call) => call.arguments[0]).join(''), error.calls.length], [textOf(60), 0])
  model.isBroken = true
  await import('./write-10.js')
  await assert.rejects(Array.fromAsync(readStream(bus, 'response:ann:10')), { code: 'stream_aborted' })
})

test("the guide's writer fails if the model's response ends early or times out", async (t) => {
  t.mock.method(console, 'error', () => {})
  model.endsEarly = true
  await import('./write-early.js')
  Object.assign(model, { endsEarly: false, allowed: 3 })
  await import('./write-timeout.js')
  for (const name of ['early', 'timeout'])
    await assert.rejects(Array.fromAsync(readStream(bus, `response:ann:${name}`)), { code: 'stream_aborted' })
})

test('TanStack AI resumes a run from any offset, and fails if its start is gone', async () => {
  const deltas = Array.from({ length: 50 }, (_, i) => `${i} `.repeat(i === 30 ? 9000 : 200))
  async function* run() {
    yield await { type: 'RUN_STARTED', runId: 'r', threadId: 't' }
    for (const delta of deltas) yield { type: 'TEXT_MESSAGE_CONTENT', messageId: 'm', delta }
    yield { type: 'RUN_FINISHED', runId: 'r', threadId: 't' }
  }
  const adapterOf = (channel, query = '') => createAdapter(bus, channel, new Request(`http://app/?${query}`))
  const respond = async (channel, query) => {
    const response = toServerSentEventsResponse(run(), {
      durability: { adapter: adapterOf(channel, query) },
      debug: false,
    })
    const events = (await response.text()).matchAll(/id: (.*)\ndata: (.*)|data: (.*)/g)
    return Array.from(events, ([, id, data, alone]) => ({ id, ...JSON.parse(data ?? alone) }))
  }
  const live = await respond('response:ann:run')
  assert.deepEqual(
    live.flatMap(({ delta }) => delta ?? []),
    deltas,
  )
  assert.deepEqual(await respond('response:ann:run', 'offset=-1'), live)
  assert.deepEqual(await respond('response:ann:run', `offset=${live[20].id}`), live.slice(21))
  assert.equal((await adapterOf('response:ann:run').snapshot()).length, live.length)
  assert.deepEqual(await adapterOf('response:ann:none').snapshot(), [])
  await respond('tight:run')
  assert.deepEqual(
    (await respond('tight:run', 'offset=-1')).map(({ type }) => type),
    ['RUN_ERROR'],
  )
  await assert.rejects(adapterOf('tight:run').snapshot(), /no longer retained/)
})
