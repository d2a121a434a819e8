// What a tab shows, downloads and refuses to send.
import { Chat } from '@ai-sdk/react'
import type { UIMessage } from 'ai'
import { test } from 'tap'
import { CarillonChatTransport, notifyChatChanged } from '../../../../src/sdk/ai-sdk/index.js'
import { until } from '../../../support/until.js'
import { answer, question, startApp, streamOf, textChunks, textsOf } from './app.js'

const createRow = (
  messages: UIMessage[] = [question('q', 'One'), answer('a', 'Two'), question('r', 'Three'), answer('b', 'Four')],
) => ({
  owner: 'ann',
  version: 1,
  messages,
})

test('a change to earlier messages is refused and undone, and the user gets the question back', async (t) => {
  const { rows, openTab } = await startApp(t)
  rows.set('c', createRow())
  const { chat, unsent, loaded } = openTab()
  await loaded()

  const changes: Record<string, (messages: UIMessage[]) => UIMessage[]> = {
    'a removed message': (messages) => messages.toSpliced(1, 1),
    'an edited question': (messages) => messages.with(0, question('q', 'Other')),
    'an edited answer': (messages) => messages.with(3, answer('b', 'Other')),
    'an added answer': (messages) => [...messages, answer('c')],
    'an earlier branch': (messages) => [...messages.slice(0, 2), question('old'), answer('older')],
    'a change in place': (messages) => {
      Object.assign(messages[0]?.parts[0] ?? {}, { text: 'Other' })
      return messages
    },
  }
  for (const [name, change] of Object.entries(changes)) {
    chat.messages = change(chat.messages)
    await chat.sendMessage({ text: name })
    t.match(chat.error, { code: 'unsupported' }, name)
    t.strictSame(textsOf(chat.messages), ['One', 'Two', 'Three', 'Four'], name)
  }
  t.strictSame(textsOf(unsent), Object.keys(changes))
  t.equal(rows.get('c')?.version, 1)
})

test('a question before the first load waits for it', async (t) => {
  const { rows, openTab } = await startApp(t)
  rows.set('c', createRow())
  const { chat } = openTab()
  await chat.sendMessage({ text: 'Five' })
  t.strictSame([chat.error, textsOf(chat.messages)], [undefined, ['One', 'Two', 'Three', 'Four', 'Five', 'Hi']])
})

test('a question, a stop and another question in one go delete nothing', async (t) => {
  const { rows, openTab } = await startApp(t, {
    respond: ({ messages }) => (messages.length === 1 ? new ReadableStream() : streamOf(textChunks('Hi'))),
  })
  const { chat, transport, loaded } = openTab()
  await loaded()
  const { parts } = question('')
  await Promise.all([chat.sendMessage({ parts }), transport.stop(), chat.sendMessage({ parts })])
  t.strictSame(textsOf(rows.get('c')?.messages), ['Hello', '', 'Hello', 'Hi'])
})

test('a question that was handed back is not sent by a regeneration that has waited for it', async (t) => {
  const refusals = [new Response(null, { status: 429 })]
  const { rows, openTab } = await startApp(t, { authorize: () => refusals.pop() })
  const { chat, unsent, loaded } = openTab()
  await loaded()
  chat.messages = [question('q')]
  await Promise.all([chat.sendMessage(), chat.regenerate()])
  t.strictSame([textsOf(unsent), rows.get('c')], [['Hello'], undefined])
})

test('a question that was handed back can be sent again with its id', async (t) => {
  let user: string | undefined = 'ann'
  const { rows, openTab } = await startApp(t, { user: () => user })
  const { chat, unsent, loaded } = openTab()
  await loaded()
  user = undefined
  await chat.sendMessage({ text: 'Hello' })
  await chat.sendMessage(unsent[0])
  user = 'ann'
  await chat.sendMessage(unsent[1])
  t.strictSame(
    [textsOf(unsent), textsOf(rows.get('c')?.messages)],
    [
      ['Hello', 'Hello'],
      ['Hello', 'Hi'],
    ],
  )
})

test('a regeneration that cannot be sent is undone, also if the chat cannot be loaded', async (t) => {
  let isBroken = false
  const { openTab } = await startApp(t, { load: () => (isBroken ? new Response(null, { status: 400 }) : createRow()) })
  const { chat, loaded } = openTab()
  await loaded()
  isBroken = true
  await chat.regenerate()
  t.strictSame(textsOf(chat.messages), ['One', 'Two', 'Three', 'Four'])
})

test('a chat that cannot be loaded shows an error until it can', async (t) => {
  let isDown = true
  const { openTab } = await startApp(t, { load: () => (isDown ? new Response(null, { status: 503 }) : createRow()) })
  const { chat, loaded } = openTab()
  await loaded()
  t.match([chat.status, chat.error], ['error', { status: 503 }])
  isDown = false
  await until('the chat is shown', () => chat.messages.length > 0)
  t.strictSame([chat.status, chat.error], ['ready', undefined])
})

test('an empty response to the first load is an error, and the question comes back', async (t) => {
  const { bus } = await startApp(t)
  const unsent: UIMessage[] = []
  let requests = 0
  const transport = new CarillonChatTransport({
    bus,
    fetch: () => Promise.resolve(new Response(null, { status: ++requests > 100 ? 400 : 204 })),
    onUnsent: (message) => unsent.push(message),
  })
  const chat = new Chat<UIMessage>({ id: 'c', transport })
  t.teardown(transport.follow(chat))
  await chat.sendMessage({ text: 'Hello' })
  t.match(chat.error, { code: 'unreachable' })
  t.strictSame([chat.messages, textsOf(unsent)], [[], ['Hello']])
  t.throws(() => new CarillonChatTransport({ bus }).follow({ id: 'c' } as never), /Chat object of AI SDK 7/)
})

test('a tab downloads only what has changed, and the other messages keep their identity', async (t) => {
  const { bus, rows, openTab } = await startApp(t)
  rows.set(
    'c',
    createRow(Array.from({ length: 100 }, (_, index) => (index % 2 ? answer : question)(`m${index}`, 'Old'))),
  )
  const tabs = [openTab(), openTab()]
  for (const { loaded } of tabs) await loaded()
  const before = tabs.map(({ chat }) => chat.messages)
  for (const { downloads } of tabs) downloads.length = 0
  const allShowSaved = () =>
    until('all tabs show what is saved', () =>
      tabs.every(
        ({ chat }) => chat.status === 'ready' && `${textsOf(chat.messages)}` === `${textsOf(rows.get('c')?.messages)}`,
      ),
    )
  const listChanged = () =>
    tabs.map(({ chat }, tab) =>
      chat.messages.flatMap((message, index) => (message === before[tab]?.[index] ? [] : index)),
    )

  await tabs[0]?.chat.sendMessage({ text: 'Thanks' })
  await allShowSaved()
  await tabs[0]?.chat.regenerate()
  await allShowSaved()
  t.notMatch(tabs.flatMap(({ downloads }) => downloads).join(), 'Old')
  t.strictSame(listChanged(), Array(2).fill([100, 101]))

  const messages = rows.get('c')?.messages.with(80, question('m80', 'Redacted'))
  rows.set('c', { ...createRow(messages), version: 100 })
  await notifyChatChanged(bus, { user: 'ann', chatId: 'c' })
  await allShowSaved()
  t.notMatch(tabs.flatMap(({ downloads }) => downloads).join(), '"m50"')
  t.strictSame(listChanged(), Array(2).fill([80, 100, 101]))
})
