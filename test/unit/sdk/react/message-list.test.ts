import { test } from 'tap'
import type { Message } from '../../../../src/sdk/client/public.js'
import { type ListOptions, MessageList } from '../../../../src/sdk/react/message-list.js'

/** Adds one message for each name, a millisecond apart. The name's first letter is its sender. */
const listOf = (options: ListOptions, names: readonly string[]): MessageList => {
  const list = new MessageList(options)
  for (const [ms, id] of names.entries())
    list.add({ type: 'message', channel: 'a', id, message: { message_id: id }, late: false, sender: id.charAt(0) }, ms)
  return list
}

const idsOf = (list: MessageList): readonly string[] => list.toArray().map(({ id }) => id)

test('a list holds the newest 1,000 messages, or as many as its limit says', (t) => {
  const names = Array.from({ length: 1001 }, (_, i) => `a${i}`)
  t.strictSame(idsOf(listOf({}, names)), names.slice(1))
  t.strictSame(idsOf(listOf({ limit: 2 }, names)), ['a999', 'a1000'])
  t.end()
})

test("a sender's message takes the place of the previous one, and the sender who rests longest is dropped", (t) => {
  t.strictSame(idsOf(listOf({ latestBy: 'sender' }, ['a1', 'b1', 'a2'])), ['a2', 'b1'])
  t.strictSame(idsOf(listOf({ latestBy: 'sender', limit: 2 }, ['a1', 'b1', 'a2', 'c1'])), ['a2', 'c1'])
  t.strictSame(idsOf(listOf({ latestBy: 'channel' }, ['a1', 'b1'])), ['b1'])
  t.end()
})

test('a message expires by its own time of arrival', (t) => {
  const list = listOf({ latestBy: 'sender', maxAgeMs: 10 }, ['a1', 'b1', 'a2'])
  t.equal(list.expiresAt, 11)
  list.expire(11)
  t.strictSame(idsOf(list), ['a2'])
  list.expire(12)
  t.strictSame([idsOf(list), list.expiresAt], [[], Number.POSITIVE_INFINITY])
  t.end()
})

test('a message that arrives again is held once, with the channels of both arrivals', (t) => {
  for (const options of [{}, { latestBy: 'sender' }] as const) {
    const list = listOf(options, ['a1'])
    const [message] = list.toArray() as [Message]
    list.add(message, 1)
    t.strictSame(list.toArray(), [message])
    list.add({ ...message, channel: 'b', channels: ['b', 'c'] }, 2)
    t.strictSame(list.toArray(), [{ ...message, channels: ['a', 'b', 'c'] }])
  }
  t.end()
})

test('a message that arrives again is as old as its first arrival', (t) => {
  t.strictSame(idsOf(listOf({ limit: 2 }, ['a1', 'a2', 'a1', 'a3'])), ['a2', 'a3'])
  t.end()
})

/** Adds messages that are written as `id@channels`, with one letter for each channel, a millisecond apart. */
const replayInto = (options: ListOptions, arrivals: string): MessageList => {
  const list = new MessageList(options)
  for (const [ms, arrival] of arrivals.split(' ').entries()) {
    const [id = '', letters = ''] = arrival.split('@')
    const channels = letters.length > 1 && { channels: [...letters] }
    list.add(
      { type: 'message', channel: letters.charAt(0), ...channels, id, message: { message_id: id }, late: false },
      ms,
    )
  }
  return list
}

test("a replay that repeats a message keeps each channel's order", (t) => {
  const arrivals = 'a0@a M@a a1@a b1@b M@b b2@b'
  const list = replayInto({}, arrivals)
  t.strictSame(idsOf(list), ['a0', 'b1', 'M', 'a1', 'b2'])
  t.strictSame(idsOf(replayInto({ limit: 3 }, 'M@a a1@a b1@b M@b b2@b')), ['M', 'a1', 'b2'], 'no hole in a channel')

  const latest = replayInto({}, 'M@a b1@b M@b').copy({ latestBy: 'channel' }, (message) => message)
  t.strictSame(idsOf(latest), ['M', 'M'], 'no stale value')

  const aging = replayInto({ maxAgeMs: 10 }, arrivals)
  aging.expire(11)
  t.strictSame(idsOf(aging), ['a1', 'b2'], 'an older message does not outlast the repeated one')

  t.strictSame(idsOf(replayInto({}, 'M@a c1@c N@bc c2@c M@b')), ['c1', 'N', 'M', 'c2'], 'also through a third channel')
  t.end()
})

test('an ephemeral message and a stored one are never merged, although they have the same id', (t) => {
  const [stored] = listOf({}, ['a1']).toArray() as [Message]
  const ephemeral: Message = { ...stored, channel: 'b', ephemeral: true }
  for (const messages of [
    [stored, ephemeral],
    [ephemeral, stored],
  ]) {
    const list = new MessageList({ latestBy: 'sender' })
    for (const message of messages) list.add(message, 1)
    t.strictSame(list.toArray(), messages.slice(1))
  }
  t.end()
})

test('a change of latestBy keeps the order, also of a message to several channels', (t) => {
  const [first, second] = listOf({}, ['a1', 'a2']).toArray() as [Message, Message]
  const list = new MessageList({})
  list.add(first, 1)
  list.add({ ...second, channel: 'b', channels: ['b', 'c'] }, 2)
  const latest = list.copy({ latestBy: 'channel' }, (message) => message)
  t.strictSame(idsOf(latest), ['a1', 'a2', 'a2'])
  t.strictSame(latest.copy({}, (message) => message).toArray(), list.toArray())
  t.end()
})

test('an ephemeral message replaces no message with its id, and is dropped first', (t) => {
  const list = listOf({ limit: 3 }, ['a1'])
  const live = { type: 'message', channel: 'a', id: 'a1', late: false, ephemeral: true } as const
  for (const n of [1, 2, 3]) list.add({ ...live, message: { message_id: '', n } }, n)
  t.strictSame(
    list.toArray().map(({ message }) => message['n']),
    [undefined, 2, 3],
  )
  t.end()
})

test('a list of latest values drops none of them, unless it has a limit', (t) => {
  const names = Array.from({ length: 1200 }, (_, i) => String.fromCharCode(i))
  const arrivals = names.map((_, i) => `${i}@${String.fromCharCode(0x4e00 + i)}`).join(' ')
  t.equal(listOf({ latestBy: 'sender' }, names).toArray().length, 1200)
  t.equal(replayInto({ latestBy: 'channel' }, arrivals).toArray().length, 1200)
  t.equal(replayInto({ latestBy: 'channel', limit: 5 }, arrivals).toArray().length, 5)
  t.end()
})

test('an ephemeral message leaves when it expires, unless the list has its own maximum age', (t) => {
  const toMessage = (channel: string, ttlMs?: number) =>
    ({
      type: 'message',
      channel,
      id: '',
      late: false,
      message: { message_id: '' },
      ...(ttlMs && { ephemeral: true as const, ttlMs }),
    }) as const
  const fill = (list: MessageList): MessageList => {
    for (const message of [toMessage('stored'), toMessage('long', 300), toMessage('brief', 100)]) list.add(message, 0)
    return list
  }
  const channelsAt = (list: MessageList, nowMs: number): string[] => {
    list.expire(nowMs)
    return list.toArray().map(({ channel }) => channel)
  }
  const list = fill(new MessageList({ latestBy: 'channel' }))
  t.equal(list.expiresAt, 100)
  t.strictSame(channelsAt(list, 100), ['stored', 'long'])
  t.strictSame(channelsAt(list, 300), ['stored'])
  t.strictSame(channelsAt(fill(new MessageList({ latestBy: 'channel', maxAgeMs: 1000 })), 300), [
    'stored',
    'long',
    'brief',
  ])
  t.end()
})
