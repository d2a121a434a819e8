// Two desktop clients do the same, one against the built-in bus and one against Carillon.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { httpDefaults } from '../../../src/server/http/limits.js'
import { password } from '../../interop/tryton/site.js'
import { run } from '../../support/cli.js'
import type { TestProcess } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { Desktop } from './desktop.js'
import { apiKey, expectRow, type Stage } from './stage.js'

/** The two clients, which belong to the same user. */
interface Pair {
  readonly builtIn: Desktop
  readonly carillon: Desktop
}

const popup = (title: string): string => `popup|${title}|é|2`

const notifyBoth = ({ builtIn, carillon }: Pair, title: string): string =>
  [builtIn, carillon].map(({ id }) => `notify('${title}', 'é', 2, client='${id}')\n`).join('')

const expectBoth = async (t: Test, pair: Pair, last: string, events: readonly string[], name: string) => {
  t.strictSame(await pair.builtIn.shows(last), events, `${name}: built-in bus`)
  t.strictSame(await pair.carillon.shows(last), events, `${name}: Carillon`)
}

/**
 * Commits while both clients are offline, and keeps them offline until the messages are too old for any short window.
 */
const commitDuringOutage = async (stage: Stage, pair: Pair, code: string, beforeReturn = async () => {}) => {
  const clients = [pair.builtIn, pair.carillon]
  for (const client of clients) client.disconnect()
  await stage.commit(code)
  await beforeReturn()
  await sleep(httpDefaults.chatPopupWindowMs + 500)
  for (const client of clients) client.reconnect()
}

const compareCommits = async (t: Test, stage: Stage, pair: Pair): Promise<void> => {
  await stage.commit(`${notifyBoth(pair, 'rolled back')}transaction.rollback()`)
  await stage.commit(`notify('for another user', user=${pair.builtIn.user + 1000})`)
  await stage.commit(notifyBoth(pair, 'committed'))
  await expectBoth(t, pair, 'committed', [popup('committed')], 'only what is committed for the client')

  // From 7.6, clients show the bell's notifications instead of those on the user's channel.
  const { user } = pair.builtIn
  const ring = `pool.get('res.notification').create([{'user': ${user}, 'label': 'for the user'}])`
  await stage.commit(`notify('for the user', 'é', 2, user=${user})\n${stage.isVersion8 ? ring : ''}`)
  const event = stage.isVersion8 ? 'bell|1|for the user' : popup('for the user')
  await expectBoth(t, pair, 'for the user', [event], 'a notification for the user')
}

/** Commits a burst, and kills the node at which the client waits in the middle of it. */
const compareBurst = async (t: Test, stage: Stage, pair: Pair): Promise<void> => {
  const findServing = async (): Promise<TestProcess | undefined> => {
    const all = await Promise.all(stage.cluster.nodes.map((node) => node.status()))
    return stage.cluster.nodes[all.findIndex((status) => status?.gauges['subscribers'])]
  }
  const serving = await until('the client waits at a node', findServing)

  const titles = Array.from({ length: 20 }, (_, n) => `burst ${n}`)
  const commits = titles.map((title) => stage.commit(notifyBoth(pair, title)))
  await commits[0]
  await serving.kill()
  await commits.at(-1)
  t.strictSame(await pair.carillon.shows(...titles), titles.map(popup), 'each once, in order, with a node killed')
  t.strictSame(
    (await pair.builtIn.shows(...titles)).toSorted(),
    titles.map(popup).sort(),
    'the built-in bus: each once',
  )
  expectRow(t, 'Messages that are committed close together')
  serving.start()
  await stage.cluster.joined()
}

/** A chat opens, so the clients poll without a message id. A post to it arrives during an outage. */
const compareChat = async (t: Test, stage: Stage, pair: Pair): Promise<void> => {
  const record = 'res.user,1'
  const post = `Bus.publish('chat:${record}', {'type': 'message', 'message': 'a post'})`
  await commitDuringOutage(stage, pair, post, async () => {
    await pair.builtIn.openChat(record)
    await pair.carillon.openChat(record)
  })
  const builtIn = await pair.builtIn.shows('a post')
  t.ok(builtIn.includes(popup('committed')), 'the built-in bus repeats old popups')
  t.strictSame(await pair.carillon.shows('a post'), [builtIn.at(-1)], 'Carillon delivers only the post')
  expectRow(t, 'A desktop client opens a chat')

  await stage.commit(notifyBoth(pair, 'after the chat'))
  await expectBoth(t, pair, 'after the chat', [popup('after the chat')], 'popups go on')
}

/** A chat opens, and its polls find nothing new. Then a popup arrives during an outage. */
const compareQuietChat = async (t: Test, stage: Stage, pair: Pair): Promise<void> => {
  const record = 'res.user,2'
  // Otherwise the last popup would be repeated, and give the client an id.
  await sleep(httpDefaults.chatPopupWindowMs + 500)
  await pair.builtIn.openChat(record)
  await pair.carillon.openChat(record)
  await until('the client polls with a position', () => pair.carillon.polls(record).length > 1)

  await commitDuringOutage(stage, pair, notifyBoth(pair, 'missed'))
  t.ok((await pair.builtIn.shows('missed')).includes(popup('missed')), 'an outage with an open chat: built-in bus')
  t.strictSame(await pair.carillon.shows('missed'), [popup('missed')], 'an outage with an open chat: Carillon')
  const withoutId = pair.carillon.polls(record).filter((poll) => poll.endsWith('None'))
  t.equal(withoutId.length, 1, 'the client keeps the position, so it does not poll in a loop')
  expectRow(t, 'A poll with a chat and without `last_message` finds no message')
}

const checkNotifyCommand = async (t: Test, stage: Stage, { carillon }: Pair): Promise<void> => {
  const env = { CARILLON_SERVER: stage.cluster.urls.join(','), CARILLON_TOKEN: apiKey }
  await run(['notify', 'Backup done', '--user', `${carillon.user}`, '--tenant', 'tryton'], '', env)
  const event = stage.isVersion8 ? 'bell|1|Backup done' : 'popup|Backup done||1'
  t.strictSame(await carillon.shows('Backup done'), [event], 'carillon notify, whatever the number of unread ones')
  expectRow(t, '`carillon notify --user`')
}

export const compareClients = async (t: Test, stage: Stage): Promise<void> => {
  // A new user has no messages from other tests.
  await stage.commit(`pool.get('res.user').create([{'name': 'Ann', 'login': 'ann', 'password': '${password}'}])`)
  const [builtIn, carillon] = await Promise.all([
    Desktop.login(t, stage.site, stage.trytond.url, 'ann'),
    Desktop.login(t, stage.site, stage.proxy, 'ann'),
  ])
  const pair = { builtIn, carillon }

  await commitDuringOutage(stage, pair, notifyBoth(pair, 'first'))
  await expectBoth(t, pair, 'first', [popup('first')], 'an outage before the first message')
  await compareCommits(t, stage, pair)
  await compareBurst(t, stage, pair)
  if (stage.isVersion8) {
    // This comes first, because a retained post would give the client an id.
    await compareQuietChat(t, stage, pair)
    await compareChat(t, stage, pair)
  }
  await checkNotifyCommand(t, stage, pair)
}
