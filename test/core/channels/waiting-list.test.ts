import { type Test, test } from 'tap'
import { Subscription } from '../../../src/core/channels/channel.js'
import { Timeouts } from '../../../src/core/channels/waiting-list.js'
import type { Answer, Subscriber } from '../../../src/core/protocol.js'
import { message, SingleNode, textsOf } from '../../support/single-node.js'

const names = Array.from({ length: 300 }, (_, i) => `c${i}`)
const batch = names.map((channel, i) => message(channel, i))
/** All channels but one, so that each subscriber needs an answer of its own. */
const allBut = (i: number): readonly string[] => names.filter((_, other) => other !== i)
const expected = (i: number): readonly number[] => names.map((_, each) => each).filter((each) => each !== i)

const answersOf = (lone: SingleNode, subscriber: Subscriber): readonly Answer[] =>
  lone.effects.flatMap((effect) =>
    (effect.type === 'answer' || effect.type === 'push') && effect.subscribers.includes(subscriber)
      ? [effect.answer]
      : [],
  )

/** Starts 40 subscribers, and publishes to all of them. Those that the first step has not answered are `postponed`. */
const start = (
  t: Test,
  isStream: boolean,
): { lone: SingleNode; subscribers: readonly Subscriber[]; postponed: readonly Subscriber[] } => {
  const lone = new SingleNode()
  const more = { limit: 1000, waitMs: 1000, ...(isStream ? ({ isStream } as const) : {}) }
  const subscribers = names.slice(0, 40).map((_, i) => lone.poll('now', allBut(i), more).subscriber)
  lone.publish(batch)
  const postponed = subscribers.filter((subscriber) => answersOf(lone, subscriber).length === 0)
  t.ok(postponed.length > 0 && postponed.length < subscribers.length)
  return { lone, subscribers, postponed }
}

for (const isStream of [false, true])
  test(`a publish to many ${isStream ? 'streams' : 'polls'} takes several steps, and nothing is lost`, (t) => {
    const { lone, subscribers } = start(t, isStream)
    lone.publish(message('c299', 'later'))
    lone.pass(100)
    for (const [i, subscriber] of subscribers.entries()) {
      const texts = answersOf(lone, subscriber).flatMap(textsOf)
      t.same(texts.slice(0, 299), expected(i))
      if (isStream) t.same(texts.slice(299), ['later'])
    }
    t.end()
  })

test('a postponed poll that times out can return for its messages', (t) => {
  const { lone, postponed } = start(t, false)
  lone.ms += 2000
  lone.step({ type: 'tick' })
  const answers = postponed.map((subscriber) => answersOf(lone, subscriber)[0])
  const [empty] = answers.filter((answer) => answer?.messages.length === 0)
  t.equal(answers.filter((answer) => answer === undefined).length, 0)
  t.equal(lone.poll({ cursor: empty?.cursor ?? '' }, ['c299'], { waitMs: 0 }).texts.length, 1)
  t.end()
})

test('a postponed stream gets no cursor beyond its messages', (t) => {
  const { lone, subscribers, postponed } = start(t, true)
  const [late, gone] = postponed as [Subscriber, Subscriber]
  lone.step({ type: 'refreshCursors', subscribers })
  t.equal(answersOf(lone, late).length, 0)
  lone.step({ type: 'resubscribe', database: 'main', subscriber: late, add: ['new'], remove: [] })
  const [effect] = lone.effects.slice(-1)
  const cursor = effect?.type === 'resubscribed' ? effect.cursor : ''
  t.equal(lone.poll({ cursor }, ['c299'], { waitMs: 0 }).texts.length, 1, 'it can go on from there')
  lone.step({ type: 'cancel', subscriber: gone })
  lone.pass(100)
  t.equal(answersOf(lone, late).flatMap(textsOf).length, 299)
  t.equal(answersOf(lone, gone).length, 0)
  t.end()
})

/** Starts 2,000 streams. Each has one channel of its own, and shares 20 quiet ones. */
const startQuiet = (): { lone: SingleNode; last: Subscriber; publish: () => void } => {
  const lone = new SingleNode()
  const own = Array.from({ length: 2000 }, (_, i) => `own${i}`)
  const subscribers = own.map((name) => lone.poll('now', [...names.slice(0, 20), name], { isStream: true }).subscriber)
  return {
    lone,
    last: subscribers.at(-1) as Subscriber,
    publish: () => lone.publish(own.map((name) => message(name, name))),
  }
}

test('a delivery does not look at the quiet channels of a subscriber, even if it is postponed', (t) => {
  const { lone, last, publish } = startQuiet()
  const { channels } = last.subscription as Subscription
  const [, quiet] = channels
  let reads = 0
  Object.defineProperty(channels, 1, { get: () => ++reads && quiet })
  publish()
  t.same(answersOf(lone, last), [], 'it is postponed')
  lone.publish([message('c0', 'shared'), message('own1999', 'again')])
  lone.pass(100)
  t.same(answersOf(lone, last).flatMap(textsOf), ['own1999', 'shared', 'again'])
  t.equal(reads, 0)
  t.end()
})

test('a postponed stream gets the messages of an added channel, and none of a removed one', (t) => {
  const { lone, last, publish } = startQuiet()
  publish()
  lone.step({ type: 'resubscribe', database: 'main', subscriber: last, add: ['own0'], remove: ['own1999'] })
  lone.pass(100)
  t.same(answersOf(lone, last).flatMap(textsOf), ['own0'])
  t.end()
})

test('any number of subscribers may be due at the same moment', (t) => {
  const deadlines = new Timeouts()
  const count = 200_000
  for (let i = 0; i < count; i++) deadlines.add(new Subscription({}, [], 1, 1000, false, undefined))
  t.equal(deadlines.due(999).length, 0)
  t.ok(deadlines.due(1000).length < count / 100, 'a few in each step')
  let ended = 0
  for (let due = deadlines.due(1000); due.length > 0; due = deadlines.due(1000)) {
    for (const poll of due) deadlines.remove(poll)
    ended += due.length
  }
  t.equal(ended, count)
  t.equal(deadlines.size, 0)
  t.end()
})
