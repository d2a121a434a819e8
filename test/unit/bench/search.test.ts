// The decisions of a benchmark that need no node: the search, the backlog, the bottleneck and the check of deliveries.
import { test } from 'tap'
import { isStalledByGenerator } from '../../../bench/generators.js'
import { createFaultCounts, createMessage, type Mark, SequenceCheck, scanMarks } from '../../../bench/message.js'
import { upTo } from '../../../bench/plan.js'
import { findSaturation } from '../../../bench/run.js'
import { hasGrowingBacklog, isOnePause, searchLimits, searchRate } from '../../../bench/search.js'

const search = async (capacity: number, first: number) => {
  const tried: number[] = []
  const found = await searchRate(async (rate) => tried.push(rate) > 0 && rate <= capacity, first)
  return { found, tried }
}

test('the search ends just below the capacity, from above or below', async (t) => {
  for (const capacity of [40, 999, 2000, 17_345, 1_234_567]) {
    const { found, tried } = await search(capacity, 2000)
    t.ok(found <= capacity && found * (searchLimits.minFactor + 0.01) >= capacity, `${found} for ${capacity}`)
    t.ok(tried.length <= 20, `${tried.length} steps`)
  }
})

test('a disturbance of up to five steps does not end the search too low', async (t) => {
  for (const start of upTo(3)) {
    let step = 0
    const isDisturbed = (): boolean => ++step > start + 1 && step <= start + 6
    const found = await searchRate(async (rate) => !isDisturbed() && rate <= 17_345, 2000)
    t.ok(found > 16_400, `${found} after a disturbance from step ${start + 2} on`)
  }
})

test('the search gives up if no rate is good, and stops at the highest rate that can be asked for', async (t) => {
  t.match(await search(0, 2000), { found: 0, tried: { length: searchLimits.maxDescents } })
  t.match(await search(Number.POSITIVE_INFINITY, 2000), { found: searchLimits.maxRate })
})

test('a backlog is latency that keeps rising, not latency that is high', (t) => {
  const grows = (latency: (slice: number) => number, seconds = 3): boolean =>
    hasGrowingBacklog(upTo(50).map(latency), seconds)
  const [rising, steady, pause] = [(i: number) => 5 + i, () => 300, (i: number) => (i > 20 && i < 45 ? 1000 : 5)]
  t.equal(grows(rising), true)
  t.equal(grows(steady), false)
  t.equal(grows(pause), false)
  t.notOk(grows(rising, 60), 'in a long step, the same rise is insignificant')
  t.equal(
    grows((i) => 5 + i / 4, 0.5),
    false,
  )
  t.equal(
    grows((i) => (i % 10 === 0 ? 5 + i * 2 : 0)),
    true,
  )
  t.equal(
    grows(() => 0),
    false,
  )
  t.end()
})

test('one pause is a single short stretch of high latency', (t) => {
  const isPause = (...high: readonly number[]): boolean =>
    isOnePause(
      upTo(50).map((i) => (high.includes(i) ? 200 : 5)),
      50,
    )
  t.equal(isPause(...upTo(10)), true)
  t.equal(isPause(...upTo(11)), false, 'too long')
  t.equal(isPause(5, 40), false, 'two pauses')
  t.equal(isPause(), false)
  t.end()
})

test('the bottleneck is the machine or process that had no CPU time left', (t) => {
  const judge = (cores: number, used: number, generator: number, node: number, server: readonly string[] = []) => {
    const nodes = [{ url: 'http://a:1', cores: node }]
    return findSaturation(
      { cores, machineBusy: used / cores, generatorCores: [generator], nodes },
      { server, workers: 0 },
    )
  }
  const find = (...figures: Parameters<typeof judge>): string | undefined => judge(...figures).bottleneck
  const elsewhere = "the load generator's own CPU time: run the generator on another machine"
  t.equal(find(2, 1.9, 0.6, 0.95), "this machine's 2 cores")
  t.equal(find(2, 1.9, 0.95, 0.95), elsewhere.replace(':', ' and the CPU of the node at a:1:'))
  t.equal(find(2, 1.4, 0.95, 0.45), elsewhere, 'a further generator would find no free core')
  t.strictSame(
    [judge(2, 2, 0.5, 0.5), judge(2, 2, 0.9, 1), judge(8, 4, 0.5, 0.5)].map(({ otherCores }) => otherCores),
    [1, 0, 0],
  )
  t.equal(judge(2, 2, 0.5, Number.NaN).otherCores, 0, 'a node without figures is not another program')
  t.equal(find(8, 1.5, 0.95, 0.5), "the load generator's own CPU time: use more --generators")
  t.equal(find(8, 1.5, 0.5, 0.95), 'the CPU of the node at a:1')
  t.equal(find(2, 0.7, 0.7, 0.95, ['http://a:1']), 'the CPU of the node at a:1', 'a given node may be elsewhere')
  t.equal(find(8, 1, 0.5, 0.5), undefined)
  t.end()
})

test('the generator is blamed if its own pauses explain the latency, even on a busy machine', (t) => {
  const course = [10, 80, 10, 10, 90, 10, 10, 200]
  const explains = (...bySlice: (number | number[])[]): boolean => {
    const stalls = bySlice.flatMap((each, slice) => [each].flat().map((ms) => ({ slice, ms })))
    return isStalledByGenerator([{ course, stalls }], 50)
  }
  t.ok(explains(0, [15, 10, 15], 0, 0, [20, 20]), 'a message passes the generator twice')
  t.notOk(explains(0, upTo(9).fill(10), 0, 0, upTo(9).fill(10)), 'many short pauses in the intervals of a long step')
  t.ok(explains(0, 40, 0, 0, 0, 45, 0, 0))
  t.notOk(explains(0, 20, 0, 0, 0, 45, 0, 0), 'a pause that is too short')
  t.notOk(explains(0, 40, 0, 0, 0, 0, 45, 0), 'a pause at another time')
  const load = { cores: 2, machineBusy: 1, generatorCores: [0.6], nodes: [], isStalled: true }
  t.match(findSaturation(load, { server: [], workers: 0 }).bottleneck, "the load generator's own pauses")
  t.end()
})

test('the check tells lost messages from evicted, repeated and reordered ones', (t) => {
  const faults = createFaultCounts()
  const check = new SequenceCheck([0, 1], faults)
  for (const n of [1, 2, 2, 1, 4]) check.record([0, n, 0])
  t.strictSame(faults, { lost: 1, repeated: 1, reordered: 1, evicted: 0 })
  t.equal(check.isComplete([4, 0]), true)
  t.equal(check.isComplete([4, 2]), false)
  check.hasGap = true
  check.record([0, 10, 0])
  check.countMissing([10, 2])
  t.match(faults, { lost: 1, evicted: 7 })
  check.countMissing([11, 2])
  t.match(faults, { lost: 2, evicted: 7 }, 'a gap excuses nothing in later steps, and a missing last message counts')
  t.end()
})

test('a message has the size that was asked for, and its mark is found', (t) => {
  const json = JSON.stringify(createMessage([3, 17, 123_456_789], 200))
  const marks: Mark[] = []
  scanMarks(`[${json},${json}]`, (mark) => marks.push(mark))
  t.equal(json.length, 200)
  t.strictSame(marks, Array(2).fill([3, 17, 123_456_789]))
  t.end()
})
