// A view change advances only by the frames that belong to it, and survives the loss of any one of them.
import { test } from 'tap'
import { parseCursor } from '../../../../src/core/log/cursor.js'
import { ticksPerMs } from '../../../../src/core/log/hybrid-logical-clock.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import type { Direct, PeerMessage, ViewId } from '../../../../src/core/peer-messages.js'
import { missing } from '../../../../src/shared/missing.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId } from '../../../support/single-node.js'

type Step = Extract<Direct, { id: ViewId }>

const unknownNode = nodeId(9)

/**
 * Kills one of three members, and withholds the first frame of this type in the view change of the other two. What
 * `prepare` publishes is committed before.
 */
const pauseAt = <Type extends Step['type']>(type: Type, prepare?: (net: ScriptedNetwork) => void) => {
  const net = new ScriptedNetwork()
  const [, , c] = net.start(['a', 'b', 'c'])
  if (prepare) {
    prepare(net)
    net.pass(20)
  }
  let held: { from: ScriptedNode; to: ScriptedNode; frame: Extract<Step, { type: Type }> } | undefined
  const sent: string[] = []
  net.lose = (from, to, frame) => {
    if (frame.type !== 'heartbeat') sent.push(frame.type)
    if (held || frame.type !== type) return false
    held = { from, to, frame: frame as Extract<Step, { type: Type }> }
    return true
  }
  net.kill(c ?? missing())
  net.until(() => held !== undefined)
  const { from, to, frame } = held ?? missing()
  /** Gives the receiver a frame, and returns the types of the frames with which it answers. */
  const say = (message: PeerMessage, sender = from.id): string[] => {
    sent.length = 0
    net.step(to, { type: 'received', from: sender, message })
    return [...sent]
  }
  return { net, from, to, frame, say, later: { ...frame.id, ballot: frame.id.ballot + 5 } }
}

for (const type of ['propose', 'state', 'sync', 'synced', 'install'] as const)
  test(`a lost ${type} does not cost a second proposal`, (t) => {
    const { net, from, to, frame } = pauseAt(type)
    const publisher = to.publish(message('a', 1))
    net.pass(400)
    t.equal(to.outcomes.get(publisher)?.ok, true)
    for (const node of [from, to]) t.equal(node.status.view.id, `${frame.id.ballot}.${frame.id.proposer}`)
    t.end()
  })

for (const [type, next] of [
  ['state', 'sync'],
  ['sync', 'synced'],
  ['synced', 'install'],
] as const)
  test(`a ${type} of another view change, or from an unknown node, is ignored`, (t) => {
    const { frame, say, later } = pauseAt(type)
    t.strictSame(say({ ...frame, id: later }), [])
    t.strictSame(say(frame, unknownNode), [])
    t.strictSame(say(frame), [next])
    t.end()
  })

for (const type of ['propose', 'sync'] as const)
  test(`a ${type} must come from its proposer, and name both the proposer and the receiver`, (t) => {
    const { from, to, frame, say } = pauseAt(type)
    const { state } = to
    for (const { id } of [from, to]) t.strictSame(say({ ...frame, members: [id] }), [])
    t.strictSame(say({ ...frame, members: [...frame.members, unknownNode] }, unknownNode), [])
    t.equal(to.state, state)
    t.end()
  })

test('an install of another view change, or from an unknown node, is ignored', (t) => {
  const { to, frame, say, later } = pauseAt('install')
  say({ ...frame, id: later })
  say(frame, unknownNode)
  t.equal(to.state, 'frozen')
  say(frame)
  t.equal(to.state, 'ready')
  t.end()
})

test('a member installs no view whose records it lacks', (t) => {
  const { from, to, frame, say } = pauseAt('sync')
  const logs = [{ id: from.id, to: 1, holder: from.id, decided: 0, decider: from.id }]
  t.strictSame(say({ ...frame, logs }), ['fetch'])
  say({ type: 'install', id: frame.id })
  t.equal(to.state, 'frozen')
  t.end()
})

test('a delayed proposal is refused if it is outdated, and ignored if it has been answered', (t) => {
  const { net, to, frame, say } = pauseAt('sync')
  const propose = { type: 'propose', id: frame.id, members: frame.members, history: frame.roster.history } as const
  t.strictSame(say({ ...propose, id: { ...frame.id, ballot: 0 } }), ['nack'])
  say(frame)
  t.strictSame(say(propose), [])
  net.until(() => to.state === 'ready')
  t.strictSame(say(propose), [])
  t.strictSame(say(frame), [])
  t.end()
})

test('a member refuses a proposal that continues another history', (t) => {
  const { frame, say } = pauseAt('propose')
  t.strictSame(say({ ...frame, history: unknownNode }), ['nack'])
  t.strictSame(say(frame), ['state'])
  t.end()
})

test('a member that is leaving refuses a proposal', (t) => {
  const { net, to, frame, say } = pauseAt('propose')
  net.step(to, { type: 'leave' })
  t.strictSame(say(frame), ['nack'])
  t.end()
})

/** Lets a node join two members, and returns when their view change begins. */
const beginJoin = (options: Partial<CoreOptions> = {}) => {
  const net = new ScriptedNetwork()
  const [proposer = missing(), slow = missing()] = net.start(['a', 'b'], options)
  const joiner = net.add('c', { ...options, founder: false })
  /** Loses the slow member's responses of this type. */
  const withhold = (withheld: Step['type'] | undefined): void => {
    net.lose = (from, _to, { type }) => from === slow && type === withheld
  }
  withhold('state')
  net.link(proposer, joiner)
  net.until(() => proposer.state === 'frozen')
  return { net, proposer, slow, joiner, withhold }
}

// A joining node normally gives up on a view change after 2 s, but the proposer waits 3 s for a living member.
for (const [type, stateMs] of [
  ['state', 2400],
  ['synced', 600],
] as const)
  test(`a member's late ${type} does not leave the members waiting for a joining node`, (t) => {
    const { net, proposer, joiner, withhold } = beginJoin()
    const publisher = proposer.publish(message('a', 1))
    net.pass(stateMs)
    withhold('synced')
    net.pass(2400 - stateMs)
    t.equal(proposer.outcomes.get(publisher), undefined)
    withhold(undefined)
    net.pass(400)
    t.equal(proposer.outcomes.get(publisher)?.ok, true)
    net.until(() => joiner.view === 'abc')
    t.end()
  })

for (const [lost, failed, limitMs] of [
  ['state', undefined, 2000],
  ['page', undefined, 2000],
  ['synced', undefined, 10_000],
  ['synced', 'proposer', 500],
  ['synced', 'slow', 2000],
] as const)
  test(`a joining node gives up within ${limitMs} ms if each ${lost} is lost (failed: ${failed ?? 'none'})`, (t) => {
    const { net, joiner, ...members } = beginJoin({ quorum: 2 })
    // The joining node must fetch this record in the view change.
    members.slow.publish(message('a', 1))
    let hasCopiedAgain = false
    net.lose = (from, _to, frame) => {
      hasCopiedAgain ||= from === joiner && frame.type === 'fetch' && frame.purpose === 'join' && frame.acked === 0
      return frame.type === 'propose' || frame.type === lost
    }
    net.pass(300)
    if (failed) net.kill(members[failed])
    net.pass(limitMs - 500)
    t.notOk(hasCopiedAgain)
    net.pass(500)
    t.ok(hasCopiedAgain)
    t.end()
  })

test('a member with clients does not wait that long if it finds a later view', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing(), , , member = missing(), e = missing()] = net.start(['a', 'b', 'c', 'd', 'e'])
  let isSynced = false
  // Once the member is synced, nobody hears it, and it hears only heartbeats.
  net.lose = (from, to, { type }) => {
    isSynced ||= from === member && type === 'synced'
    return isSynced && (from === member || (to === member && type !== 'heartbeat'))
  }
  net.kill(e)
  net.until(() => a.view === 'abc')
  t.ok(isSynced)
  net.lose = () => false
  net.pass(2500)
  t.equal(member.view, 'abcd')
  t.equal(member.state, 'ready')
  t.end()
})

test('only a member of a proposal can refuse it', (t) => {
  const { frame, say, later } = pauseAt('state')
  say({ type: 'nack', id: later, ballot: 50 })
  say({ type: 'nack', id: frame.id, ballot: 50 }, unknownNode)
  t.strictSame(say(frame), ['sync'])
  t.end()
})

test('a refused proposer pauses, and then outbids the ballot that it was told', (t) => {
  const { net, to, frame, say } = pauseAt('state')
  say({ type: 'nack', id: frame.id, ballot: 50 })
  t.strictSame(say(frame), [])
  net.pass(90)
  t.equal(to.state, 'frozen')
  net.pass(200)
  t.equal(to.status.view.id, `51.${to.id}`)
  t.equal(to.view, 'ab')
  t.end()
})

test('a member stops rather than install a view that lacks a record which it has committed', (t) => {
  const { to, frame, say } = pauseAt('sync', ({ nodes }) => nodes[2]?.publish(message('a', 1)))
  say({ ...frame, logs: frame.logs.map((log) => ({ ...log, to: 0, decided: 0 })) })
  say({ type: 'install', id: frame.id })
  t.match(
    to.reports.find(({ event }) => event === 'invariant_broken'),
    { detail: { invariant: /^I2/ } },
  )
  t.end()
})

for (const field of ['time', 'horizon'] as const)
  test(`the first message of a view is ordered after the view's ${field}`, (t) => {
    const { net, to, frame, say } = pauseAt('sync')
    const time = (net.now.wall + 5000) * ticksPerMs
    say({ ...frame, [field]: time })
    net.until(() => to.state === 'ready')
    const publisher = to.publish(message('a', 1))
    net.until(() => to.outcomes.has(publisher))
    const outcome = to.outcomes.get(publisher)
    const [id = ''] = outcome?.ok ? outcome.ids : []
    t.equal((parseCursor(id, 10, [])?.time ?? 0) > time, true)
    t.strictSame(to.engine.audit(), [])
    t.end()
  })

for (const field of ['forget', 'returned'] as const)
  test(`a member discards the messages of a log that its new view lists in ${field}`, (t) => {
    const { net, to, frame, say } = pauseAt('sync', ({ nodes }) => {
      for (const node of nodes) node.publish(message(node.name, 1))
    })
    say({ ...frame, [field]: [[net.nodes[2]?.id, 1]] })
    say({ type: 'install', id: frame.id })
    net.pass(300)
    t.strictSame(
      ['a', 'b', 'c'].map((channel) => to.texts(channel).length),
      [1, 1, 0],
    )
    t.end()
  })

test('a member never discards the log of a member of its new view', (t) => {
  const { net, from, to, frame, say } = pauseAt('sync', ({ nodes }) => {
    for (const node of nodes) node.publish(message(node.name, 1))
  })
  say({ ...frame, forget: [[from.id, 1]] })
  net.pass(300)
  t.strictSame(to.texts(from.name), [1])
  t.end()
})
