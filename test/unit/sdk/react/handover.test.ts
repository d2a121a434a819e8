// What a hook receives before its subscription for a longer list of channels begins. The test plays the lookups.
import { test } from 'tap'
import type { Bus, HistoryOptions } from '../../../../src/sdk/client/public.js'
import { prepareHandover, type SenderId } from '../../../../src/sdk/react/handover.js'
import type { Names } from '../../../../src/sdk/react/names.js'

const position = { names: { channels: ['a1'], patterns: [] }, cursor: 'old' }
const added = { channels: [], patterns: ['a*'] }

/** `results` has the messages of each lookup as `channel id`, by the lookup's names and start. */
const handOver = async (from: string, results: Record<string, readonly string[]>, latestIds?: readonly SenderId[]) => {
  const history = ({ channels, patterns }: Names, options: HistoryOptions) => {
    const texts = results[`${channels}${patterns} ${options.from}`]
    if (!texts) throw new Error(`no lookup from ${options.from} was expected`)
    const parts = texts.filter((text) => text !== 'gap').map((text) => text.split(' '))
    const messages = parts.map(([channel, id]) => ({ type: 'message', channel, id }))
    return { messages, cursor: `after ${options.from}`, gap: texts.includes('gap') ? { type: 'gap' } : undefined }
  }
  const bus = { history } as unknown as Bus
  const { events, cursor } = await prepareHandover(
    bus,
    { position, added, from, latestIds },
    new AbortController().signal,
  )
  return { events: events.map(({ type, id }) => id ?? type), cursor }
}

test('the channels that stay get what they have missed, including a gap', async (t) => {
  t.strictSame(await handOver('now', { 'a1 old': ['gap', 'a1 5'] }), { events: ['gap', '5'], cursor: 'after old' })
})

test('a replay has nothing that the subscription repeats, and nothing of the channels that stay', async (t) => {
  const { events, cursor } = await handOver('earliest', {
    'a1 old': ['a1 3'],
    'a* earliest': ['a1 1', 'a2 2', 'a1 3', 'a2 4', 'a3 5..first-read'],
    'a* after old': ['a2 4', 'a3 5..second-read', 'a2 6'],
  })
  t.strictSame([events, cursor], [['2', '3'], 'after old'])
})

test("a list of each sender's latest message gets the gaps first, because a gap empties it", async (t) => {
  const { events } = await handOver('last', { 'a1 old': ['gap'], 'a* last': ['gap', 'a2 2'], 'a* after old': [] }, [])
  t.strictSame(events, ['gap', 'gap', '2'])
})
