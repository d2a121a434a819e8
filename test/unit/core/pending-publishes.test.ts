import { test } from 'tap'
import { earlyLimits, PendingPublish, PendingPublishes } from '../../../src/core/admission.js'
import type { Results } from '../../../src/core/results.js'
import type { Outcome } from '../../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../../support/scripted-network.js'
import { message, SingleNode } from '../../support/single-node.js'

const options = { publishTimeoutMs: 1000, minPublishWindow: 1 }

test('a publish that has waited for its predecessor times out before the younger ones in front of it', (t) => {
  const ended: unknown[] = []
  const results = { settlePublish: (publisher: object) => ended.push(publisher) } as unknown as Results
  const pending = new PendingPublishes({ results, options, timedOut: () => ({}) as Outcome })
  for (const sinceMs of [500, 100, 200, 600]) {
    const publish = { type: 'publish', publisher: { sinceMs }, messages: [], minReplicas: 1 } as const
    pending.add(new PendingPublish(publish, sinceMs, []))
  }
  t.equal(pending.nextMs, 1100)
  pending.expire(1200)
  t.strictSame(ended, [{ sinceMs: 100 }, { sinceMs: 200 }])
  t.equal(pending.nextMs, 1500)
  t.end()
})

test('of several publishes that have waited for their predecessors, the oldest times out first', (t) => {
  const results = { settlePublish: () => {} } as unknown as Results
  const pending = new PendingPublishes({ results, options, timedOut: () => ({}) as Outcome })
  const publish = { type: 'publish', publisher: {}, messages: [], minReplicas: 1 } as const
  for (const sinceMs of [500, 600, 300, 100, 550]) pending.add(new PendingPublish(publish, sinceMs, []))
  const deadlines: number[] = []
  for (; pending.size > 0; pending.expire(pending.nextMs)) deadlines.push(pending.nextMs)
  t.strictSame(deadlines, [1100, 1300, 1500, 1550, 1600])
  t.end()
})

test('a key that two members accept together for different messages is refused at one of them', (t) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b'])
  const publishers = nodes.map((node) => node.publish(message('a', node.name, { key: 'k', digest: node.name })))
  net.pass(50)
  const outcomes = nodes.map((node, i) => node.outcomes.get(publishers[i] ?? {}))
  t.match(
    outcomes.filter((outcome) => !outcome?.ok),
    { length: 1, 0: { code: 'key_conflict', unknown: false } },
  )
  t.end()
})

test('a publish fails with an unknown outcome if the view shrinks below its number of replicas', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode]
  const publisher = a.publish(message('a', 1), { minReplicas: 3 })
  net.kill(b)
  net.until(() => a.outcomes.has(publisher))
  t.match(a.outcomes.get(publisher), { code: 'too_few_replicas', reason: /held by 2 nodes, not 3/, unknown: true })
  t.end()
})

test('forwarded requests that overtake their predecessors are charged to their publisher in their tenant', (t) => {
  const node = new SingleNode({ maxUnacknowledgedBytes: 10_000 / earlyLimits.bytesShare })
  const dedupKey = { user: '', key: 'producer', ackedBelow: 1 }
  const waits = (tenant: string, bytes: number): boolean =>
    !node.publish(message('a', 'x'.repeat(bytes), { tenant, publisher: 'eve', dedupKey, number: 5 }))
  t.strictSame([waits('main', 7000), waits('main', 1000), waits('other', 1000)], [true, false, true])
  t.end()
})

test('a subscriber can continue from the id that a publisher was told', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const publisher = a.publish([message('a', 1), message('a', 2)])
  net.pass(50)
  const outcome = a.outcomes.get(publisher)
  const [first = ''] = outcome?.ok ? outcome.ids : []
  t.match(b.deliveries.get(b.poll({ cursor: first }, ['a']))?.messages, { length: 1, 0: { tail: '"text":2}' } })
  t.end()
})
