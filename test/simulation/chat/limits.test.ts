// The time limits of a chat, each in a situation that random runs rarely reach.
import { type Test, test } from 'tap'
import { getTurn, turnPartType } from '../../../src/sdk/ai-sdk/messages.js'
import { claimLimits } from '../../../src/sdk/ai-sdk/protocol.js'
import { lookupLimits } from '../../../src/sdk/ai-sdk/route/notices.js'
import { saveLimits } from '../../../src/sdk/ai-sdk/route/producer.js'
import { bodyLimits, createJsonResponse, createOpenResponse } from '../../../src/sdk/ai-sdk/route/responses.js'
import { UserQuota } from '../../../src/sdk/ai-sdk/route/user-quota.js'
import { CarillonError } from '../../../src/sdk/client/core/errors.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { Backend } from './backend.js'
import { textOf } from './checker.js'
import { Page } from './page.js'
import { Site } from './site.js'
import * as subject from './subject.js'

/** Runs a story with one backend and two tabs. Its assertions run afterwards, because tap needs the real timers. */
const play = async (story: (site: Site, author: Page, watcher: Page) => Promise<(t: Test) => void>, t: Test) => {
  const prng = new Prng('limits')
  const site = new Site(subject, prng)
  const restore = site.clock.install(prng.next)
  let check: (t: Test) => void
  try {
    site.servers = [new Backend(site, 'backend')]
    const pages = ['author', 'watcher'].map((name) => new Page(site, name, [])) as [Page, Page]
    await site.clock.pass(10_000)
    check = await story(site, ...pages)
  } finally {
    restore()
  }
  check(t)
}

const startAnswer = async ({ clock }: Site, author: Page, watcher: Page): Promise<void> => {
  author.act(() => author.chat.sendMessage({ text: 'long' }))
  await clock.pass(60_000, () => textOf(watcher.chat.messages[1]) !== '')
}

const codeOf = ({ chat }: Page): unknown => Object(chat.error).code

/** A message that equals the saved one keeps its identity, and so also its fields that are undefined. */
const messagesOf = ({ chat }: Page): unknown => JSON.parse(JSON.stringify(chat.messages))

test('if the answer cannot be saved, every tab is told, and the chat goes on when the database is back', (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    site.database.isDown = true
    // Until then, a tab may show that it cannot load the chat.
    await site.clock.pass(120_000, () => [author, watcher].every((page) => codeOf(page) === 'not_saved'))
    const codes = [author, watcher].map(codeOf)
    site.database.isDown = false
    await site.clock.pass(20_000)
    const statuses = [author, watcher].map(({ chat }) => getTurn(chat.messages[1])?.status)
    return (t) =>
      t.strictSame(
        [codes, statuses],
        [
          ['not_saved', 'not_saved'],
          ['lost', 'lost'],
        ],
      )
  }, t))

test("an answer outlasts a database's short outage", (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    site.database.isDown = true
    await site.clock.pass(120_000, () => [...site.checker.turns.values()].every(({ hasFinished }) => hasFinished))
    await site.clock.pass(10_000)
    site.database.isDown = false
    await site.clock.pass(60_000)
    return (t) => t.strictSame([author.chat.status, getTurn(site.database.messages[1])], ['ready', undefined])
  }, t))

test('a save that hangs is tried again', (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    const { database } = site
    const { save } = database
    database.save = () => {
      database.save = save
      return new Promise(() => {})
    }
    await site.clock.pass(120_000)
    return (t) => t.strictSame([author.chat.status, getTurn(database.messages[1])], ['ready', undefined])
  }, t))

test('a long outage of the database shows as an error until it is over, and a short one does not', (t) =>
  play(async (site, author) => {
    site.database.isDown = true
    const errors: unknown[] = []
    await site.clock.pass(120_000, () => site.clock.ms > 30_000)
    errors.push(author.chat.error)
    await site.clock.pass(60_000)
    errors.push(codeOf(author))
    site.database.isDown = false
    await site.clock.pass(30_000)
    return (t) =>
      t.strictSame([...errors, author.chat.error, author.chat.status], [undefined, 'refused', undefined, 'ready'])
  }, t))

test('a regeneration whose backend is killed leaves the old answer, and its tab says so', (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    await site.clock.pass(120_000)
    const before = site.database.messages
    author.act(() => author.chat.regenerate())
    await site.clock.pass(60_000, () => ![textOf(before[1]), ''].includes(textOf(watcher.chat.messages[1])))
    for (const backend of site.servers) (backend as Backend).kill()
    site.servers = [new Backend(site, 'next')]
    await site.clock.pass(120_000)
    const chats = [site.database, author.chat, watcher.chat].map(({ messages }) => messages.map(textOf))
    return (t) => t.strictSame([codeOf(author), chats], ['lost', Array(3).fill(before.map(textOf))])
  }, t))

test('a response that is never read stops counting against its user', (t) =>
  play(async ({ clock }) => {
    const quota = new UserQuota({ count: 1, bytes: 1, advice: '' })
    const response = createJsonResponse('0'.repeat(bodyLimits.pieceBytes + 1), quota.acquire('ann'))
    await clock.pass(bodyLimits.timeoutMs + 1)
    const error = await response.text().catch(String)
    return (t) => {
      t.match(error, /was not read/)
      t.doesNotThrow(() => quota.acquire('ann'))
    }
  }, t))

test('an open response sends empty lines until its turn ends', (t) =>
  play(async ({ clock }) => {
    const share = new UserQuota({ count: 1, bytes: 1, advice: '' }).acquire('ann')
    const reading = createOpenResponse('{}', share, clock.sleep(2.5 * claimLimits.heartbeatMs)).text()
    // The clock waits for promises only after an event.
    clock.after(0, clock.world, () => {})
    await clock.pass(3 * claimLimits.heartbeatMs)
    const text = await reading
    return (t) => t.equal(text, '{}\n\n\n')
  }, t))

test('a session that ends during a turn is shown as an error, and the tabs catch up after a new login', (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    site.user = undefined
    await site.clock.pass(120_000)
    const during = [author, watcher].map(({ chat }) => [chat.status, Object(chat.error).status])
    site.user = 'ann'
    await site.clock.pass(20_000)
    const after = [author, watcher].map(messagesOf)
    return (t) => {
      for (const each of during) t.strictSame(each, ['error', 401])
      for (const messages of after) t.strictSame(messages, site.database.messages)
    }
  }, t))

test('a tab whose subscription the nodes have refused shows the error, and follows again after its next load', (t) =>
  play(async (site, author, watcher) => {
    const refusal = new CarillonError('forbidden', 'the token does not permit this channel')
    for (const subscription of site.nodes.subscriptions) subscription.refuse(refusal)
    await site.clock.pass(3000)
    const codes = [author, watcher].map(codeOf)

    for (const page of [watcher, author]) {
      page.act(() => page.chat.sendMessage({ text: 'long' }))
      await site.clock.pass(120_000)
    }

    return (t) => {
      t.strictSame(codes, ['forbidden', 'forbidden'])
      t.equal(site.database.messages.length, 4)
      t.strictSame(messagesOf(watcher), site.database.messages)
    }
  }, t))

test('a save that always loses is given up', (t) =>
  play(async (site, author, watcher) => {
    await startAnswer(site, author, watcher)
    let saves = 0
    site.database.save = () => {
      saves++
      return Promise.resolve(false)
    }
    await site.clock.pass(600_000, () => author.chat.error !== undefined)
    const expected = saveLimits.conflicts * (saveLimits.retryDelaysMs.length + 1)
    return (t) => t.strictSame([codeOf(author), saves], ['not_saved', expected])
  }, t))

test('a tab that cannot reach the nodes gets the answer of its own turn from the route', (t) =>
  play(async (site, author) => {
    site.nodes.unreachableFrom = author.process
    author.act(() => author.chat.sendMessage({ text: 'long' }))
    await site.clock.pass(120_000)
    const { status, messages } = author.chat
    return (t) => t.match([status, textOf(messages[1])], ['ready', /^(w\d+; ){40}$/])
  }, t))

for (const [ageMs, expected] of [
  [lookupLimits.forgottenMs + 1, 'lost'],
  [60_000, 'running'],
] as const) {
  test(`a claim that is ${ageMs} ms old and unknown to the nodes is ${expected} at the first load`, (t) =>
    play(async (site) => {
      const data = { id: 't', status: 'running', startedMs: Date.now() - ageMs }
      site.database.write([{ id: 't', role: 'assistant', parts: [{ type: turnPartType, data }] }])
      const page = new Page(site, 'late', [])
      await site.clock.pass(60_000, () => page.chat.messages.length > 0)
      const first = getTurn(site.database.messages[0])?.status
      await site.clock.pass(60_000)
      return (t) => t.strictSame([first, getTurn(page.chat.messages[0])?.status], [expected, 'lost'])
    }, t))
}
