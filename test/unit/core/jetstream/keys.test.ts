import { test } from 'tap'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { message, textsOf } from '../../../support/single-node.js'

const retentionMs = 15_000

const keyed = (text: unknown, key = 'k'): NewMessage => message('a', text, { key, digest: String(text) })

const publish = (
  site: ScriptedJetStreamCluster,
  jetStreamNode: JetStreamNode,
  messages: NewMessage | readonly NewMessage[],
) => {
  const publisher = jetStreamNode.publish(messages)
  site.pass(200)
  return jetStreamNode.outcomes.get(publisher)
}

const isNew = { ok: true, duplicates: [false] }
const isDuplicate = { ok: true, duplicates: [true] }

test('on JetStream, a key is free after the retention time, although nothing else is published', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.start('one', { retentionMs }), site.start('two', { retentionMs })]
  t.match(publish(site, one, keyed(1)), isNew)
  t.match(publish(site, two, keyed(1)), isDuplicate)
  site.pass(retentionMs)
  t.match(publish(site, two, keyed(1)), isNew, 'though the servers still know the publish')
  t.match(publish(site, one, keyed(1)), isDuplicate)
  site.pass(retentionMs)
  t.match(publish(site, one, [keyed('other'), keyed(2, 'k2')]), { ok: true, duplicates: [false, false] })
  t.strictSame(one.texts(), two.texts())
  site.pass(retentionMs + 11_000)
  t.equal(one.engine.status(site.now).gauges.keys, 0)
  t.end()
})

test('on JetStream, nodes that differ in their retention time agree on every message', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.start('one', { retentionMs }), site.start('two', { retentionMs: 4 * retentionMs })]
  const cursor = { cursor: two.readPage('now', ['a'])?.cursor ?? '' }
  t.match(publish(site, one, keyed(1)), isNew)
  site.pass(retentionMs)
  t.match(publish(site, one, keyed(1)), isNew)
  t.equal(two.readPage(cursor, ['a'])?.messages.length, 2)
  t.match(publish(site, two, keyed(1)), isDuplicate)
  t.end()
})

test('a node with a wrong wall clock keeps messages and keys as long as the others', (t) => {
  const hourMs = 3_600_000
  for (const aheadMs of [hourMs, -hourMs]) {
    const site = new ScriptedJetStreamCluster()
    const [right, wrong] = [site.start('right', { retentionMs }), site.start('wrong', { retentionMs }, aheadMs)]
    t.match(publish(site, right, keyed(1)), isNew)
    t.match(publish(site, wrong, keyed(1)), isDuplicate, 'read as it came')
    const late = site.start('late', { retentionMs }, aheadMs)
    t.match(publish(site, late, keyed(1)), isDuplicate, 'read at the start')
    for (const jetStreamNode of [right, wrong, late]) t.strictSame(jetStreamNode.texts(), [1])
    site.pass(retentionMs)
    t.match(publish(site, late, keyed(1)), isNew, 'the key is free again')
    t.match(publish(site, wrong, keyed(1)), isDuplicate)
  }
  t.end()
})

test('a read that goes back to check a key reports no gap for the messages of other channels', (t) => {
  const site = new ScriptedJetStreamCluster()
  const options = { retentionCount: 1 }
  const [one, two] = [site.start('one', options), site.start('two', options)]
  publish(site, one, message('b', 0))
  const cursor = two.readPage('now', ['a'])?.cursor ?? ''
  publish(site, one, message('b', 1))
  // The second node has not read this message when it stores its own.
  one.publish(message('b', 2))
  publish(site, two, keyed(3))
  publish(site, one, message('a', 4))
  const pages = one.pages({ cursor }, ['a'])
  t.strictSame(pages.flatMap(textsOf), [3, 4])
  t.notOk(pages.some(({ gap }) => gap))
  t.end()
})
