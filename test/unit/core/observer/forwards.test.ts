// What becomes of a publish that an observer forwards to a member.
import { test } from 'tap'
import { countAll } from '../../../../src/core/log/block.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import type { Forward } from '../../../../src/core/peer-messages.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

/** Starts three members, and an observer that follows `a`. */
const start = (options: Partial<CoreOptions> = {}) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode]
  const observer = net.observe('o', [a], options)
  net.until(() => observer.engine.ready)
  /** Collects the forwarded frames from now on, instead of delivering them. */
  const intercept = (): Forward[] => {
    const frames: Forward[] = []
    net.lose = (_, __, frame) => frame.type === 'forward' && frames.push(frame) > 0
    return frames
  }
  return { net, a, b, observer, intercept }
}

const large = (n: number) => message('a', `${n}`.padEnd(1000))

test('a large batch is forwarded in several frames, and stored as one', (t) => {
  const { net, a, observer, intercept } = start({ maxPeerBatchBytes: 3000 })
  const frames = intercept()
  const publisher = observer.publish([message('a', '0'.repeat(5000)), ...[1, 2, 3].map(large)])
  t.strictSame(
    frames.map(({ messages }) => countAll(messages)),
    [1, 2, 1],
  )
  for (const message of frames) net.step(a, { type: 'received', from: observer.id, message })
  net.pass(50)
  t.match(observer.outcomes.get(publisher), { ids: { length: 4 } })
  t.strictSame(a.texts().map(Number), [0, 1, 2, 3])
  t.equal(observer.status.counters['published'], 4)
  t.end()
})

test('the beginning of a batch whose end is lost does not join the next publish', (t) => {
  const { net, a, observer } = start({ maxPeerBatchBytes: 1 })
  net.lose = (_, __, frame) => frame.type === 'forward' && frame.number === 1 && !frame.more
  observer.publish([1, 2].map(large))
  observer.publish(message('a', 3))
  net.pass(50)
  t.strictSame(a.texts(), [3])
  t.end()
})

test("a member's refusal reaches the client", (t) => {
  const { net, observer } = start()
  const publisher = observer.publish(message('a', 1), { minReplicas: 4 })
  net.pass(50)
  t.match(observer.outcomes.get(publisher), { code: 'too_few_replicas', unknown: false })
  t.end()
})

test('unanswered publishes are limited in size, and time out with an unknown outcome', (t) => {
  const { net, observer, intercept } = start({ maxUnacknowledgedBytes: 2000 })
  intercept()
  const first = observer.publish(large(1))
  t.match(observer.outcomes.get(observer.publish(large(2))), { limit: 'unacknowledged_bytes', unknown: false })
  net.pass(coreDefaults.publishTimeoutMs - 100)
  t.equal(observer.outcomes.get(first), undefined)
  net.pass(100)
  t.match(observer.outcomes.get(first), { code: 'outcome_unknown', unknown: true })
  t.end()
})

test('an observer that stops answers its pending publishes', (t) => {
  const { net, observer } = start()
  const publisher = observer.publish(message('a', 1))
  net.step(observer, { type: 'leave' })
  t.match(observer.outcomes.get(publisher), { code: 'outcome_unknown' })
  t.end()
})

for (const code of ['not_ready', 'draining'] as const)
  test(`a publish that a member refuses as ${code} goes to the next member, with its age`, (t) => {
    const { net, a, b, observer, intercept } = start()
    const frames = intercept()
    const publisher = observer.publish(message('a', 1))
    const outcome = { ok: false, code, reason: '', unknown: false } as const
    net.step(observer, {
      type: 'received',
      from: a.id,
      message: { type: 'forwarded', observer: observer.id, number: 1, outcome },
    })
    t.equal(frames.length, 1, 'the same member is not asked again')
    const sinceMs = net.ms
    net.offer(observer, b)
    net.kill(a)
    net.until(() => frames.length === 2)
    t.equal(frames[1]?.ageMs, net.ms - sinceMs)
    net.step(b, { type: 'received', from: observer.id, message: frames[1] as Forward })
    net.pass(1000)
    t.equal(observer.outcomes.get(publisher)?.ok, true)
    t.end()
  })

test('a publish that no member has taken fails with a known outcome', (t) => {
  const { net, a, observer } = start()
  net.step(a, { type: 'drain' })
  const publisher = observer.publish(message('a', 1))
  net.until(() => observer.outcomes.has(publisher))
  t.match(observer.outcomes.get(publisher), { ok: false, code: 'not_ready', unknown: false })
  t.end()
})

test('only the member that got a publish decides its outcome', (t) => {
  const { net, b, observer } = start()
  net.offer(observer, b)
  net.pass(5)
  const publisher = observer.publish(message('a', 1))
  const outcome = { ok: false, code: 'internal', reason: '', unknown: false } as const
  net.step(observer, {
    type: 'received',
    from: b.id,
    message: { type: 'forwarded', observer: observer.id, number: 1, outcome },
  })
  net.step(observer, { type: 'unlinked', peer: b.id })
  net.pass(50)
  t.equal(observer.outcomes.get(publisher)?.ok, true)
  t.end()
})

test('a confirmed publish succeeds although its member dies before the observer has the message', (t) => {
  const { net, a, b, observer } = start()
  net.lose = (from, to, { type }) => from === a && to === observer && type !== 'forwarded'
  const publisher = observer.publish(message('a', 1))
  net.pass(50)
  t.equal(observer.outcomes.get(publisher), undefined)
  net.offer(observer, b)
  net.kill(a)
  net.pass(2000)
  t.equal(observer.outcomes.get(publisher)?.ok, true)
  t.end()
})

test('a publish does not circle among observers that follow each other', (t) => {
  const { net, b, observer, intercept } = start()
  const frames = intercept()
  const forward = { type: 'forward', number: 1, ageMs: 0, minReplicas: 1, more: false } as const
  for (const { id } of [observer, b, b])
    net.step(observer, { type: 'received', from: b.id, message: { ...forward, observer: id, messages: [large(1)] } })
  t.strictSame(
    frames.map((frame) => frame.observer),
    [b.id],
  )
  t.end()
})

test('small messages that are stored one by one still share a frame', (t) => {
  const { observer, intercept } = start()
  const frames = intercept()
  observer.publish([...'abc'].map((key) => message('a', 1, { key })))
  t.equal(frames.length, 1)
  t.end()
})

test('an answered publish is no longer pending, and gets no second outcome', (t) => {
  const { net, observer } = start({ publishTimeoutMs: 100 })
  const publisher = observer.publish(message('a', 1))
  net.pass(50)
  t.equal(observer.outcomes.delete(publisher), true)
  net.pass(200)
  t.equal(observer.outcomes.size, 0)
  t.equal(observer.gauge('unacknowledged_bytes'), 0)
  t.end()
})

test('a publish that a stopping member may have stored is never sent to another member', (t) => {
  const { net, a, observer, intercept } = start()
  intercept()
  const publisher = observer.publish(message('a', 1))
  const outcome = { ok: false, code: 'draining', reason: '', unknown: true } as const
  const forwarded = { type: 'forwarded', observer: observer.id, number: 1, outcome } as const
  net.step(observer, { type: 'received', from: a.id, message: forwarded })
  t.strictSame(observer.outcomes.get(publisher), outcome)
  t.end()
})

test('after a change of source, a publish goes to the new one only when the old one has refused it', (t) => {
  const { net, a, b, observer, intercept } = start()
  const frames = intercept()
  observer.publish(message('a', 1))
  net.offer(observer, b)
  net.step(a, { type: 'drain' })
  net.until(() => observer.status.observer?.source === 'b')
  net.pass(50)
  t.equal(frames.length, 1)
  const outcome = { ok: false, code: 'draining', reason: '', unknown: false } as const
  const forwarded = { type: 'forwarded', observer: observer.id, number: 1, outcome } as const
  net.step(observer, { type: 'received', from: a.id, message: forwarded })
  t.equal(frames.length, 2)
  t.end()
})

test('an observer passes on the outcome for another observer without waiting for the message', (t) => {
  const { net, a, observer } = start()
  const second = net.observe('second', [observer])
  net.until(() => second.engine.ready)
  let isPassed = false
  net.lose = (from, to, { type }) => {
    isPassed ||= to === second && type === 'forwarded'
    return from === a && to === observer && type === 'committed'
  }
  second.publish(message('a', 1))
  net.pass(30)
  t.equal(isPassed, true)
  t.end()
})
