import type { Deliver, HistoryRecord } from '../../../../src/tools/verify/checker/history.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { nodes, Story } from './story.js'

const channels = ['a', 'b', 'c'] as const

interface Course {
  readonly name: string
  readonly channel: string
  readonly isShown: boolean
}

/** One message in a correct cluster: accepted, refused, or accepted although the answer got lost. */
const publish = (story: Story, name: string, prng: Prng): Course => {
  const channel = prng.pick(channels)
  const publisher = name.slice(0, 2)
  const given = { channel, publisher, node: prng.pick(nodes), takesMs: prng.below(50) }
  const originStatus = prng.pick(['taken', 'taken', 'taken', 'refused', 'lost', 'again'])
  if (originStatus === 'taken') story.publish(name, given)
  else story.publish(name, { ...given, outcome: originStatus === 'refused' ? 'refused' : 'unknown' })
  if (originStatus === 'again') story.publish(name, { ...given, node: prng.pick(nodes), try: 1, duplicate: true })
  return { name, channel, isShown: originStatus !== 'refused' && (originStatus !== 'lost' || prng.chance(0.5)) }
}

/** A correct history: every subscriber gets all messages of its channel, in one order. */
export const randomStory = (prng: Prng): readonly HistoryRecord[] => {
  const story = new Story(true, channels).whole()
  const subscribers = Array.from({ length: prng.integer(2, 6) }, (_, i) => ({
    name: `r${i}`,
    // At least two subscribers get everything. Messages with one subscriber can't be compared.
    channels: i < 2 ? channels : prng.sample(channels, 1, channels.length),
    next: 0,
  }))
  for (const { name, channels: own } of subscribers) story.subscriber(name, ...own)
  const delivered: Course[] = []
  const give = (subscriber: (typeof subscribers)[number], count: number): void => {
    for (const course of delivered.slice(subscriber.next, subscriber.next + count)) {
      const { name, channel } = course
      const at = { channel, node: prng.pick(nodes), transport: prng.pick(['poll', 'sse', 'ws']) }
      if (subscriber.channels.some((each) => each === channel)) story.give(subscriber.name, name, at)
    }
    subscriber.next = Math.min(delivered.length, subscriber.next + count)
  }
  const count = prng.integer(5, 40)
  for (let i = 0; i < count; i++) {
    const course = publish(story, `p${prng.below(3)}-${i}`, prng)
    if (course.isShown) delivered.push(course)
    if (prng.chance(0.1)) story.fault('kill', prng.pick(nodes), prng.pick(['begin', 'end']))
    give(prng.pick(subscribers), prng.below(6))
  }
  for (const subscriber of subscribers) give(subscriber, delivered.length)
  return story.end(...subscribers.map(({ name }) => name)).lines
}

/** Faults of a delivery. Each returns undefined if it does not apply. */
export const corruptions: {
  readonly [name: string]: (lines: readonly HistoryRecord[], prng: Prng) => readonly HistoryRecord[] | undefined
} = {
  drop: (lines, prng) => {
    const one = pick(lines, prng, () => true)
    return one && lines.filter((line) => line !== one)
  },
  double: (lines, prng) => {
    const one = pick(lines, prng, () => true)
    return one && lines.flatMap((line) => (line === one ? [line, { ...one }] : [line]))
  },
  alter: (lines, prng) => {
    const one = pick(lines, prng, () => true)
    return one && lines.map((line) => (line === one ? { ...one, sum: 'other' } : line))
  },
  rename: (lines, prng) => {
    const one = pick(lines, prng, () => true)
    return one && lines.map((line) => (line === one ? { ...one, id: 'other' } : line))
  },
  swap: (lines, prng) => {
    const nextOf = (one: Deliver): Deliver | undefined =>
      deliveries(lines).find((line) => line.subscriber === one.subscriber && line.at > one.at)
    const one = pick(lines, prng, (each) => nextOf(each) !== undefined)
    const other = one && nextOf(one)
    if (!one || !other) return undefined
    return lines.map((line) => {
      if (line === one) return { ...other, at: one.at }
      return line === other ? { ...one, at: other.at } : line
    })
  },
  deny: (lines, prng) => {
    const one = pick(lines, prng, () => true)
    return (
      one &&
      lines.map((line) =>
        line.type === 'result' && line.message === one.message ? { ...line, outcome: 'refused' as const } : line,
      )
    )
  },
}

const deliveries = (lines: readonly HistoryRecord[]): readonly Deliver[] =>
  lines.filter((line) => line.type === 'deliver')

const pick = (lines: readonly HistoryRecord[], prng: Prng, fits: (line: Deliver) => boolean): Deliver | undefined => {
  const all = deliveries(lines).filter(fits)
  return all.length > 0 ? prng.pick(all) : undefined
}
