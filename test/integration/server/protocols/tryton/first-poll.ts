// What a Tryton client without a message id receives, on any kind of node.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { ask } from '../../../../support/request.js'
import { publish, type TestOptions } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

const chatPopupWindowMs = 200

export const firstPollOptions: TestOptions = { limits: { http: { chatPopupWindowMs } } }

export interface Polled {
  readonly channel: string
  readonly message: { readonly message_id: string; readonly title: string }
  readonly gap?: true
}

export const positionResponse = { channel: 'user:none', message: { type: 'position' } }

export const pollBus = async ({ url }: NodeRuntime, channels: readonly string[], last?: string): Promise<Polled> =>
  JSON.parse((await ask(url, 'POST', '/main/bus', { channels, last_message: last })).text)

/** Publishes messages, whose titles begin with their channels, and waits until popups among them count as old. */
export const publishOld = async (node: NodeRuntime, titles: readonly string[]): Promise<void> => {
  for (const title of titles) await publish(node, title.split(' ')[0] ?? '', { title })
  await sleep(5 * chatPopupWindowMs)
}

/** `startReader` starts a node after the messages were published, so that it must learn their age from elsewhere. */
export const checkFirstPoll = async (
  t: Test,
  writer: NodeRuntime,
  startReader: () => Promise<NodeRuntime>,
): Promise<void> => {
  const start = await pollBus(writer, ['client:a', 'chat:x'])
  t.match(start, positionResponse, 'an empty log has a position too')

  const old = ['client:a 0', 'chat:x 1', 'notification:5 2', 'client:a 3', 'chat:x 4', 'client:a 5']
  await publishOld(writer, old)
  const reader = await startReader()
  await until('the reader is ready', () => reader.ready)

  /** Polls like a client, but changes the node each time. */
  const read = async (channels: readonly string[], count: number, from?: string) => {
    const titles: string[] = []
    let last = from
    while (titles.length < count) {
      const { message } = await pollBus(titles.length % 2 === 0 ? reader : writer, channels, last)
      titles.push(message.title)
      last = message.message_id
    }
    return { titles, last }
  }

  const popups = ['client:a', 'notification:5']
  const all = [...popups, 'chat:x']
  const withoutChat = await read(popups, 4)
  t.strictSame(withoutChat.titles, [old[0], old[2], old[3], old[5]], 'a poll without a chat gets old popups')
  t.strictSame((await read(all, 6, start.message.message_id)).titles, old, 'so does a poll from the first position')
  const first = await read(popups, 1)
  t.strictSame((await read(all, 5, first.last)).titles, old.slice(1), 'so does a poll with a chat and an id')
  t.strictSame((await read(all, 1, 'an id of trytond')).titles, [old[1]], 'an invalid id counts as none')
  const withChat = await read(all, 2)
  t.strictSame(withChat.titles, [old[1], old[4]], 'a poll with a chat and no id gets only the old chat messages')

  await publishOld(writer, ['client:a 6'])
  const later = await read(all, 1, withChat.last)
  t.strictSame(later.titles, ['client:a 6'], 'from then on, the client misses no popup during an outage')
  t.notMatch(later.last, '@')
  t.strictSame((await read(popups, 1, withChat.last)).titles, ['client:a 6'], 'also if it has closed the chat')

  const quiet = [...popups, 'chat:quiet']
  const position = await pollBus(reader, quiet)
  t.match(position, positionResponse, 'a poll that has skipped all popups gets a position')
  t.notOk(position.gap)
  await publishOld(writer, ['client:a 7'])
  const resumed = await pollBus(writer, quiet, position.message.message_id)
  t.equal(resumed.message.title, 'client:a 7', 'with it, the client misses no popup during an outage')
  t.notOk(resumed.gap)

  const next = await pollBus(reader, quiet)
  const waiting = pollBus(reader, quiet, next.message.message_id)
  await until('it waits', () => reader.status().gauges['subscribers'] === 1)
  await publish(writer, 'client:a', { title: 'new' })
  t.equal((await waiting).message.title, 'new', 'a poll with a position waits for a message')
}
