// How an observer keeps up with its source when frames are lost, repeated or come from another node.
import { test } from 'tap'
import { maxCollected } from '../../../../src/core/observer/observer-log.js'
import { coreDefaults } from '../../../../src/core/options.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import type { Input } from '../../../../src/core/step.js'
import { missing } from '../../../../src/shared/missing.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId } from '../../../support/single-node.js'

const { suspectTimeoutMs, maxObserverLagMs } = coreDefaults

/** Starts a member with one message, and an observer that has not heard from it yet. */
const start = () => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a']) as [ScriptedNode]
  a.publish(message('a', 1))
  const observer = net.observe('o', [a])
  /** Withholds the first frame to the observer that `isWanted` accepts, and returns it. */
  const withhold = (isWanted: (frame: PeerMessage) => boolean, cause?: () => void): PeerMessage => {
    const frames: PeerMessage[] = []
    net.lose = (_, to, frame) => to === observer && frames.length === 0 && isWanted(frame) && frames.push(frame) > 0
    cause?.()
    net.until(() => frames.length > 0)
    return frames[0] ?? missing()
  }
  const say = (message: PeerMessage, from = a.id): void => net.step(observer, { type: 'received', from, message })
  return { net, a, observer, withhold, say }
}

const hasCommits = (frame: PeerMessage): boolean => frame.type === 'committed' && frame.runs.length > 0

for (const isComplete of [false, true])
  test(`an observer asks again when its ${isComplete ? 'last' : 'first'} page is lost`, (t) => {
    const { net, observer, withhold } = start()
    withhold((frame) => frame.type === 'page' && frame.isComplete === isComplete)
    net.pass(50)
    t.strictSame(observer.texts(), [1])
    t.end()
  })

test('an observer becomes ready only by the answer to its latest request, from its source', (t) => {
  const { net, observer, withhold, say } = start()
  const following = withhold(({ type }) => type === 'following')
  net.pass(5)
  say({ ...following, transfer: 99 } as PeerMessage)
  say(following, nodeId(9))
  t.equal(observer.state, 'joining')
  t.strictSame(observer.status.observer, { source: net.nodes[0]?.id, caught_up: false })
  say(following)
  t.equal(observer.state, 'ready')
  t.match(observer.status.observer, { source: /^a$/, caught_up: true, behind_ms: Number })
  t.end()
})

test('an observer passes on a heartbeat only once, so that it cannot circle between observers', (t) => {
  const { net, observer, withhold, say } = start()
  const second = net.observe('second', [observer])
  net.until(() => second.engine.ready)
  const heartbeat = withhold((frame) => frame.type === 'committed' && !hasCommits(frame))
  const sent: string[] = []
  net.lose = (_, to, { type }) => to === second && sent.push(type) > 0
  say(heartbeat)
  say(heartbeat)
  net.pass(20)
  t.strictSame(sent, ['committed'])
  t.end()
})

test('an observer fetches a lost commit, and neither delivers nor passes on its late arrival', (t) => {
  const { net, a, observer, withhold, say } = start()
  const second = net.observe('second', [observer])
  net.until(() => second.engine.ready)
  const late = withhold(hasCommits, () => a.publish(message('a', 2)))
  a.publish(message('a', 3))
  net.pass(50)
  t.strictSame(second.texts(), [1, 2, 3])
  const sent: string[] = []
  net.lose = (_, __, { type }) => sent.push(type) > 0
  say(late)
  t.strictSame(sent, [])
  t.strictSame(observer.texts(), [1, 2, 3])
  t.end()
})

test('a duplicate that is found at its commit is neither a message nor a gap at an observer', (t) => {
  const { net, a, observer } = start()
  net.until(() => observer.engine.ready)
  const cursor = tipOf(observer)
  a.publish([2, 2, 3].map((n) => message('a', n, { key: `${n}` })))
  net.pass(50)
  t.strictSame(read(observer, cursor), read(a, cursor))
  t.strictSame(observer.texts(), [1, 2, 3])
  t.end()
})

test('an observer counts as current only while its source says that it still sends commits', (t) => {
  const { net, observer, say } = start()
  net.until(() => observer.engine.ready)
  net.lose = (_, __, { type }) => type === 'pong'
  net.pass(maxObserverLagMs + 100)
  const pong = { type: 'pong', sentMs: net.ms, behindMs: 0, isFollowed: true, rank: 3, have: [] } as const
  say({ ...pong, isFollowed: false })
  say(pong, nodeId(9))
  t.equal(observer.engine.ready, false)
  t.equal(observer.status.members[0]?.state, 'suspect')
  say(pong)
  say({ ...pong, sentMs: 0 })
  t.equal(observer.engine.ready, true)
  t.equal(observer.status.members[0]?.state, 'alive')
  t.end()
})

test('an observer gives up a silent source, although bytes of another node keep arriving', (t) => {
  const { net, a, observer } = start()
  net.until(() => observer.engine.ready)
  net.cut(a, observer)
  const publisher = observer.publish(message('a', 2))
  for (let ms = 0; ms <= suspectTimeoutMs; ms += 100, net.pass(100))
    net.step(observer, { type: 'receiving', from: nodeId(9) })
  t.match(observer.outcomes.get(publisher), { code: 'outcome_unknown' })
  t.end()
})

for (const type of ['linked', 'unlinked'] as const)
  test(`a publish has an unknown outcome as soon as its member is ${type}`, (t) => {
    const { net, a, observer } = start()
    net.until(() => observer.engine.ready)
    const publisher = observer.publish(message('a', 2))
    net.step(observer, { type, peer: a.id })
    t.match(observer.outcomes.get(publisher), { code: 'outcome_unknown' })
    t.end()
  })

test('an observer drops its records when its new source has another history, and reports a gap', (t) => {
  const { net, a, observer } = start()
  net.until(() => observer.engine.ready)
  const cursor = tipOf(observer)
  net.kill(a)
  const next = net.add('a')
  next.publish(message('a', 2))
  net.offer(observer, next)
  net.until(() => observer.texts().includes(2))
  t.strictSame(observer.texts(), [2])
  t.match(read(observer, cursor), { gap: 'unknown_cursor', texts: [2] })
  t.end()
})

test('an observer whose machine was suspended serves again only after it has caught up anew', (t) => {
  const { net, observer } = start()
  net.until(() => observer.engine.ready)
  observer.aheadMs += 2 * maxObserverLagMs
  t.equal(observer.refusals.get(observer.poll('now', ['a'])), 'not_ready')
  t.equal(observer.status.observer?.caught_up, false)
  net.pass(500)
  t.equal(observer.engine.ready, true)
  t.end()
})

test('an observer sends no pages to a joining member, and shows who refuses its connections', (t) => {
  const { net, a, observer } = start()
  net.until(() => observer.engine.ready)
  const message = {
    type: 'fetch',
    transfer: 1,
    acked: 0,
    purpose: 'join',
    view: undefined,
    have: [],
    until: [],
  } as const
  t.strictSame(observer.engine.step({ type: 'received', from: a.id, message }, observer.now), [])
  t.equal(observer.status.refusals, undefined)
  const refusals = [{ address: 'b:1', reason: 'another secret' }]
  net.step(observer, { type: 'dialled', refusals, isUndecided: false })
  t.strictSame(observer.status.refusals, refusals)
  t.end()
})

test('an observer that has fallen behind wakes its subscribers once for many commits', (t) => {
  const { net, a, observer } = start()
  net.until(() => observer.engine.ready)
  const late: PeerMessage[] = []
  net.lose = (_, to, frame) => to === observer && frame.type === 'committed' && late.push(frame) > 0
  for (let n = 2; n < maxCollected + 12; n++) {
    a.publish(message('a', n))
    net.pass(coreDefaults.observerPauseMs)
  }
  const pushes: number[] = []
  const step = (input: Input): void => {
    for (const effect of observer.engine.step(input, observer.now))
      if (effect.type === 'push') pushes.push(effect.delivery.messages.length)
  }
  step({
    type: 'subscribe',
    subscriber: {},
    tenant: 'main',
    channels: ['a'],
    from: 'now',
    limit: 1000,
    waitMs: 1,
    isPush: true,
  })
  for (const message of late) step({ type: 'received', from: a.id, message })
  t.strictSame(pushes, [maxCollected])
  t.ok(observer.engine.wakeAt <= net.ms)
  step({ type: 'tick' })
  t.strictSame(pushes, [maxCollected, 10])
  t.end()
})
