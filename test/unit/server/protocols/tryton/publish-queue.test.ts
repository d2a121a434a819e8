import { test } from 'tap'
import type { Outcome, Publish } from '../../../../../src/core/step.js'
import {
  PublishQueue,
  type PublishQueueOptions,
  publishQueueDefaults,
} from '../../../../../src/server/protocols/tryton/publish-queue.js'
import type { Report } from '../../../../../src/shared/report.js'
import { FakeNode } from '../../../../support/fake-node.js'
import { message } from '../../../../support/single-node.js'
import { until } from '../../../../support/until.js'

const failed = (code: Extract<Outcome, { ok: false }>['code']): Outcome => ({
  ok: false,
  code,
  reason: 'so',
  unknown: code === 'outcome_unknown',
})

interface Scene {
  readonly node: FakeNode
  readonly pump: PublishQueue
  readonly reports: Report[]
  readonly time: { ms: number }
  add(...texts: readonly string[]): void
  answer(outcome?: (publish: Publish) => Outcome): void
}

const scene = (options: Partial<PublishQueueOptions> = {}): Scene => {
  const node = new FakeNode()
  const reports: Report[] = []
  const time = { ms: 0 }
  const accept = node.outcome
  node.outcome = () => undefined
  const all = { ...publishQueueDefaults, retryMs: { first: 0, max: 0 }, ...options }
  const pump = new PublishQueue({
    node,
    report: (each) => reports.push(each),
    now: () => time.ms,
    tenant: 'main',
    options: all,
  })
  const add = (...texts: readonly string[]): void => {
    for (const key of texts) pump.add(message('a', key, { key, digest: key }))
  }
  const answer = (outcome: (publish: Publish) => Outcome | undefined = accept): void => {
    const publish = node.publishes.at(-1)
    const what = publish && outcome(publish)
    if (what) pump.settle({ type: 'published', publisher: pump, outcome: what })
  }
  return { node, pump, reports, time, add, answer }
}

const batches = ({ node }: Scene): readonly string[] =>
  node.publishes.map(({ messages }) => messages.map(({ dedupKey }) => dedupKey?.key ?? 'gap').join(' '))

test('sends one publish at a time, with all messages that arrived meanwhile', (t) => {
  const all = scene({ maxBatch: 3 })
  all.add('1', '2', '3', '4', '5', '6')
  t.strictSame(batches(all), ['1'])
  all.answer()
  all.answer()
  all.add('7')
  all.answer()
  all.answer()
  t.strictSame(batches(all), ['1', '2 3 4', '5 6', '7'])
  t.match(all.pump, { size: 0, published: 7, duplicates: 0 })
  t.end()
})

test('messages that others have published count as duplicates', (t) => {
  const all = scene()
  all.add('1')
  all.answer(({ messages }) => ({ ok: true, replicas: 3, ids: messages.map(() => 'id'), duplicates: [true] }))
  t.match(all.pump, { published: 0, duplicates: 1 })
  t.end()
})

test('after a temporary refusal, the same messages are retried first', async (t) => {
  const all = scene()
  all.add('1', '2')
  for (const code of ['not_ready', 'overloaded', 'outcome_unknown'] as const) {
    const count = all.node.publishes.length
    all.answer(() => failed(code))
    await until('again', () => all.node.publishes.length > count)
  }
  all.add('3')
  all.answer()
  t.strictSame(batches(all), ['1', '1 2', '1 2', '1 2', '3'])
  t.end()
})

test('a message that is always refused delays no other', (t) => {
  const all = scene()
  all.add('0', '1', 'bad', '2', '3')
  all.answer()
  const judge = ({ messages }: Publish): Outcome => {
    const ids = messages.map(() => 'id')
    const duplicates = messages.map(() => false)
    return messages.some(({ dedupKey }) => dedupKey?.key === 'bad')
      ? failed('key_conflict')
      : { ok: true, replicas: 1, ids, duplicates }
  }
  for (let i = 0; i < 6; i++) all.answer(judge)
  all.add('4')
  all.answer(judge)
  all.add('5', '6')
  t.strictSame(batches(all), ['0', '1 bad 2 3', '1', 'bad', 'gap', '2', '3', '4', '5'])
  t.match(all.pump, { published: 5, dropped: 1 })
  t.match(all.reports, [{ event: 'notifications_dropped', detail: { reason: 'key_conflict' } }])
  t.end()
})

test('a value that exceeds its quota does not block the notifications behind it', (t) => {
  const all = scene()
  all.add('bad', '1')
  all.answer(() => failed('quota_exceeded'))
  all.answer(() => failed('quota_exceeded'))
  t.strictSame(batches(all), ['bad', 'gap', '1'], 'nor does a marker')
  t.end()
})

test('a full queue drops its oldest messages, and stale ones are dropped, too', (t) => {
  const all = scene({ maxWaiting: 3 })
  all.add('1', '2', '3', '4', '5')
  t.match(all.pump, { size: 3, dropped: 2 })
  all.time.ms = publishQueueDefaults.staleMs + 1
  all.add('6')
  all.answer()
  all.answer()
  t.strictSame(batches(all), ['1', 'gap', '6'])
  t.equal(all.reports.length, 1, 'told once')
  t.end()
})

test('the marker of a loss is retried, and messages wait for it', async (t) => {
  const all = scene()
  all.pump.markLoss()
  all.add('1')
  t.ok(all.pump.owesGap)
  all.answer(() => failed('not_ready'))
  t.ok(all.pump.owesGap)
  await until('it is retried', () => all.node.publishes.length === 2)
  all.answer()
  t.strictSame(batches(all), ['gap', 'gap', '1'])
  t.notOk(all.pump.owesGap)
  t.end()
})

test('a node that stops publishes nothing more', (t) => {
  const all = scene()
  all.add('1')
  all.node.draining = true
  all.add('2')
  all.answer()
  all.pump.close()
  all.add('3')
  t.strictSame(batches(all), ['1'])
  t.end()
})

test('the pause before a retry doubles up to a limit, and starts again after a success', (t) => {
  const timers = t.capture(globalThis, 'setTimeout', () => 0)
  const all = scene({ retryMs: { first: 50, max: 150 } })
  all.add('1', '2')
  for (const isRefused of [true, true, true, false, true]) all.answer(isRefused ? () => failed('not_ready') : undefined)
  const pauses = timers().map(({ args }) => args[1])
  timers.restore()
  t.strictSame(pauses, [50, 100, 150, 50])
  t.end()
})
