// What the engine does around its log: it reclaims what a large principal holds, wakes in time, and contains bugs.
import { test } from 'tap'
import { leaseTenantOf, patternName } from '../../../src/core/channels/names.js'
import { MeshLog } from '../../../src/core/mesh/mesh-log.js'
import { type CoreOptions, coreDefaults } from '../../../src/core/options.js'
import type { Subscribe } from '../../../src/core/step.js'
import { compare } from '../../support/compare.js'
import { ScriptedNetwork } from '../../support/scripted-network.js'
import { message, nodeId, type PollResult, SingleNode } from '../../support/single-node.js'

const wait = (node: SingleNode, principal: string | undefined, ...channels: string[]): PollResult =>
  node.poll('now', channels, { subscriber: { principal } })

/** Lets one user, and then trusted clients, subscribe until they are refused. Returns that user's polls. */
const fill = (node: SingleNode): PollResult[] => {
  const held: PollResult[] = []
  for (const principal of ['eve', undefined])
    for (let n = 0; ; n++) {
      const poll = wait(node, principal, `${principal}${n}`)
      if (poll.refusal || held[0]?.refusal) break
      if (principal) held.push(poll)
    }
  return held
}

const limits: Partial<CoreOptions>[] = [{ maxSubscribers: 40 }, { maxSubscriptions: 40 }, { maxMemory: 200_000 }]
for (const options of limits)
  test(`at the limit ${Object.keys(options)}, the largest principal loses its oldest poll to a newcomer`, (t) => {
    const node = new SingleNode(options)
    const held = fill(node)
    const kept = (): number => held.filter(({ refusal }) => !refusal).length
    const [before, waiting] = [kept(), node.engine.waiting]
    const newcomer = wait(node, 'ann', 'news')
    t.equal(newcomer.refusal, undefined)
    t.equal(held[0]?.refusal, 'too_many_requests')
    t.equal(held.at(-1)?.refusal, undefined)
    t.equal(kept() < before, true)
    t.equal(node.engine.waiting, waiting + 1 - (before - kept()))
    t.equal(node.gauge('channels') <= node.engine.waiting + 1, true, 'the channels of the ended polls are gone')
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

test('a poll ends when its time is over, and not only at the next sweep', (t) => {
  const node = new SingleNode()
  node.pass(1)
  const poll = node.poll('now', ['a'], { waitMs: 30 })
  node.pass(29)
  t.equal(poll.delivery, undefined)
  node.pass(30)
  t.match(poll.delivery, { messages: { length: 0 } })
  t.end()
})

test('the status says why a node is not ready, and nothing if it is', (t) => {
  const node = new SingleNode()
  t.equal('unready' in node.engine.status(node.now), false)
  node.step({ type: 'drain' })
  t.equal(node.engine.status(node.now).unready, 'this node is stopping')
  t.end()
})

test('a node that stops refuses the next poll of a waiting subscriber, and ends its previous one', (t) => {
  const node = new SingleNode()
  const { subscriber } = node.poll('now', ['a'])
  node.step({ type: 'drain', share: 0 })
  t.equal(node.engine.waiting, 1)
  t.equal(node.poll('now', ['a'], { subscriber }).refusal, 'draining')
  t.equal(node.engine.waiting, 0)
  t.end()
})

test('a bug in a poll fails only that poll, is reported, and leaves no subscription behind', (t) => {
  class FaultyLog extends MeshLog {
    override subscribe(poll: Subscribe): void {
      super.subscribe(poll)
      if (poll.channels.includes('faulty')) throw new Error('a bug')
    }
  }
  const node = new SingleNode({}, 1000, FaultyLog)
  const other = node.poll('now', ['a'])
  t.equal(node.poll('now', ['faulty']).refusal, 'internal')
  t.equal(node.engine.waiting, 1)
  t.equal(node.effects.filter((each) => each.type === 'report' && each.report.event === 'request_failed').length, 1)
  node.publish(message('a', 1))
  t.strictSame(other.texts, [1])
  t.end()
})

test('after a long pause, a node refuses the messages of its clients and of observers', (t) => {
  const outcomesAfterPause = (tenant: string): unknown[] => {
    const node = new SingleNode()
    node.pass(300)
    node.ms += 2 * coreDefaults.presenceTimeoutMs
    const messages = [message('presence:a\0ann\0\0left', 1, { tenant })]
    const id = { observer: nodeId(1), number: 1 }
    const forwarded = node
      .received(id.observer, { type: 'forward', ...id, ageMs: 0, minReplicas: 1, more: false, messages })
      .flatMap((each) => (each.type === 'send' && each.message.type === 'forwarded' ? each.message.outcome.ok : []))
    return [...forwarded, node.publish(messages)?.ok]
  }
  t.strictSame(outcomesAfterPause('main'), [false, false])
  t.strictSame(outcomesAfterPause(leaseTenantOf('main')), [false, false])
  t.end()
})

test('a node that is not ready reserves no channels for the requests that it refuses', (t) => {
  const node = new ScriptedNetwork().add('a', { founder: false })
  const memberships = [{ channel: 'presence:a', id: 'ann', entry: '{}' }]
  const subscriber = { principal: 'ann' }
  node.poll('now', ['presence:a'], { subscriber, memberships })
  t.equal(node.refusals.get(subscriber), 'not_ready')
  t.equal(node.gauge('channels'), 0)
  t.end()
})

test('the patterns of the heaviest principal are evicted, too', (t) => {
  const node = new SingleNode({ maxMemory: 200_000 })
  for (let n = 0; n < 200; n++)
    node.poll('now', [patternName(`${n}*`)], { subscriber: { principal: 'eve' }, waitMs: 0 })
  for (let n = 0; n < 20; n++) t.equal(wait(node, `user${n}`, 'news').refusal, undefined)
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a bug in the checks of a publish fails only that publish, and is reported', (t) => {
  const node = new SingleNode()
  const dedupKey = {
    user: '',
    get key(): string {
      throw new Error('a bug')
    },
  }
  t.match(node.publish(message('a', 1, { dedupKey })), { code: 'internal', unknown: false })
  t.match(
    node.effects.find((each) => each.type === 'report' && each.report.event === 'request_failed'),
    { report: { detail: { error: /a bug/ } } },
  )
  t.equal(node.publish(message('a', 2))?.ok, true)
  t.end()
})

test('a node without capacity for channels still takes the leases and lists that are forwarded to it', (t) => {
  const node = new SingleNode({ maxChannels: 10, maxTenantShare: 100 })
  for (let n = 0; n < 20; n++) node.publish(message(`${n}`, n), { principal: `user${n}` })
  const messages = [
    message('new', 1),
    message('presence:a', 1),
    message('a\0ann\0\0lease', 1, { tenant: leaseTenantOf('main'), ttlMs: 1000 }),
  ]
  const forward = { type: 'forward', observer: nodeId(1), ageMs: 0, minReplicas: 1, more: false } as const
  const effects = messages.flatMap((each, number) => node.received(nodeId(1), { ...forward, number, messages: [each] }))
  t.strictSame(
    effects.flatMap((each) =>
      each.type === 'send' && each.message.type === 'forwarded' ? each.message.outcome.ok : [],
    ),
    [false, true, true],
  )
  t.end()
})

test('an eviction that does not fit into one step continues immediately, without waiting for the next sweep', (t) => {
  const node = new SingleNode({ retentionBytes: 5000, maxStepWork: 10 })
  node.pass(1)
  node.publish(Array.from({ length: 200 }, (_, n) => message(`${n}`, n)))
  let steps = 0
  for (; node.engine.wakeAt <= node.ms && steps < 1000; steps++) node.step({ type: 'tick' })
  compare(t, steps, '>', 1)
  compare(t, node.gauge('retained_bytes'), '<=', 5000)
  t.end()
})
