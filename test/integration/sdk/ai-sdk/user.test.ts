// A chat stays with its user when that user signs out, or another one signs in.
import { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { notifyChatChanged } from '../../../../src/sdk/ai-sdk/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { jwtSecret } from '../../../support/kinds-of-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'
import { answer, question, startApp, textsOf } from './app.js'

const createRow = () => ({ owner: 'ann', version: 1, messages: [question('q', 'Secret'), answer('a')] })

/** The route and the token function of `tabBus` serve the user in `session`, like a cookie. */
const start = async (t: Test) => {
  const session: { user: string | undefined } = { user: 'ann' }
  const app = await startApp(t, { user: () => session.user })
  const token = () => signToken({ sub: `${session.user}`, subscribe: `response:${session.user}:*` }, jwtSecret)
  const tabBus = connect({ ...unhurried, servers: [app.node.url], token, onError: () => {} })
  t.teardown(() => tabBus.close())
  return { ...app, session, tabBus }
}

test('the first question of a chat is not saved for a user who has signed in since', async (t) => {
  const { rows, session, openTab } = await start(t)
  const { chat, unsent, loaded } = openTab()
  await loaded()
  session.user = 'bob'
  await chat.sendMessage({ text: 'Hello' })
  t.match(chat.error, { code: 'refused', message: /Another user/ })
  t.strictSame([rows.size, textsOf(unsent)], [0, ['Hello']])

  session.user = 'ann'
  await chat.sendMessage(unsent[0])
  t.match(rows.get('c'), { owner: 'ann' })
})

for (const [change, next] of Object.entries({ 'a sign-out': undefined, 'a sign-in of another user': 'bob' }))
  test(`a chat drops its messages after ${change}, and shows them again to its own user`, async (t) => {
    const { bus, rows, session, openTab } = await start(t)
    rows.set('c', createRow())
    const { chat, loaded } = openTab()
    await loaded()
    const showsAfterNotice = (count: number) =>
      until(`the chat has ${count} messages`, async () => {
        await notifyChatChanged(bus, { user: 'ann', chatId: 'c' })
        return chat.messages.length === count
      })

    session.user = next
    await showsAfterNotice(0)
    await chat.sendMessage({ text: 'Hello' })
    t.strictSame(chat.messages, [], 'a refused question does not bring them back')
    session.user = 'ann'
    await showsAfterNotice(2)
  })

test('a chat drops its messages as soon as its client gets a token of another user', async (t) => {
  const { rows, session, tabBus, openTab } = await start(t)
  rows.set('c', createRow())
  const { chat, loaded } = openTab({}, tabBus)
  await loaded()
  await until('the client is connected', () => tabBus.status.type === 'connected')
  await chat.sendMessage({ text: 'Hello' })

  session.user = 'bob'
  tabBus.subscribe('needs a new token', { onError: () => {} })
  await until('the chat is empty', () => chat.messages.length === 0)
  t.match(chat.error, { code: 'refused' })
})

test("a chat that is opened in the previous user's page sends nothing until that user is back", async (t) => {
  const { rows, session, tabBus, openTab } = await start(t)
  await tabBus.subscribe('response:ann:other').ready
  session.user = 'bob'
  const { chat } = openTab({}, tabBus)
  await until('the chat has an error', () => chat.error)
  await chat.sendMessage({ text: 'Hello' })
  t.match([chat.error, rows.size], [{ message: /Another user/ }, 0])

  session.user = 'ann'
  tabBus.checkConnection()
  await until('the client is connected', () => tabBus.status.type === 'connected')
  await until('the chat has noticed', () => !chat.error?.message.includes('Another user'))
  await chat.sendMessage({ text: 'Hello' })
  t.match(rows.get('c'), { owner: 'ann' })
})
