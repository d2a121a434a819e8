// The tick in a closed loop with a model of a node, whose load falls as its tick grows.
import { test } from 'tap'
import { AdaptiveTick, tickLimits } from '../../../../src/core/ephemeral/adaptive-tick.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { compare } from '../../../support/compare.js'

const { maxMs, minRate, targetLoad, loadMs } = tickLimits

/** Messages arrive at random times. The load is right on average, and off by up to a tenth in each measurement. */
class Model {
  readonly tick = new AdaptiveTick(0)
  /** The rate that takes all CPU time without a tick. */
  capacity = 4000
  /** The load of other work. */
  otherLoad = 0.02
  /** A container's CPU limit, in cores. Beyond it, the load jumps to 1. */
  quota = 1
  nowMs = 0
  #reportedMs = 0
  #busyMs = 0
  readonly #prng = new Prng('tick')

  loadAt(rate: number, tickMs = this.tick.ms): number {
    const writesPerMessage = 1 / (1 + tickMs / 8)
    const cores = this.otherLoad + (rate / this.capacity) * (0.2 + 0.8 * writesPerMessage)
    return cores > this.quota ? 1 : cores
  }

  /** Returns the tick after each message, shortest first. */
  run(rate: number, ms: number): number[] {
    const ticks: number[] = []
    const endMs = this.nowMs + ms
    while (this.nowMs < endMs) {
      const gapMs = this.#prng.between(0, 2000 / rate)
      this.nowMs += gapMs
      this.#busyMs += gapMs * this.loadAt(rate)
      this.tick.countMessage(this.nowMs)
      if (this.tick.needsLoad) this.#reportLoad()
      ticks.push(this.tick.ms)
    }
    return ticks.sort((a, b) => a - b)
  }

  #reportLoad(): void {
    const load = this.#busyMs / (this.nowMs - this.#reportedMs)
    this.tick.adapt(Math.min(1, load * this.#prng.between(0.9, 1.1)), this.nowMs)
    this.#reportedMs = this.nowMs
    this.#busyMs = 0
  }

  /** Returns the ticks at a rate that has lasted for a while. */
  settle(rate: number): number[] {
    this.run(rate, 4000)
    return this.run(rate, 2000)
  }
}

const median = (ticks: readonly number[]): number => ticks[ticks.length >> 1] ?? Number.NaN

test('a node with time to spare has no tick, at any rate', (t) => {
  const model = new Model()
  model.capacity = 100_000
  for (const rate of [10, 1000, 50_000]) t.equal(model.run(rate, 1000).at(-1), 0)
  t.end()
})

test('the tick grows with the rate, holds the load near its target, and stays steady', (t) => {
  const model = new Model()
  let previous = 0
  for (const rate of [3500, 4500, 6000]) {
    const ticks = model.settle(rate)
    const tickMs = median(ticks)
    compare(t, tickMs, '>', previous)
    compare(t, Math.abs(model.loadAt(rate, tickMs) - targetLoad), '<', 0.05)
    compare(t, Math.max(...ticks) - Math.min(...ticks), '<', maxMs / 2)
    previous = tickMs
  }
  t.strictSame([...new Set(model.settle(20_000))], [maxMs])
  t.end()
})

test('the tick comes when the node gets less CPU time at the same rate, and goes when it gets more', (t) => {
  const model = new Model()
  model.run(1000, 2000)
  model.capacity = 800
  model.run(1000, 500)
  compare(t, model.loadAt(1000, median(model.run(1000, 500))), '<', targetLoad + 0.1)
  model.capacity = 4000
  model.run(1000, 1000)
  t.equal(model.run(1000, 2000).at(-1), 0)
  t.end()
})

test("under a container's CPU limit, the tick keeps the node below that limit most of the time", (t) => {
  const model = new Model()
  model.quota = 0.2
  const ticks = model.settle(1200)
  const throttled = ticks.filter((tickMs) => model.loadAt(1200, tickMs) === 1)
  compare(t, throttled.length / ticks.length, '<', 0.5)
  t.end()
})

test('two busy measurements in a row start a tick, and then each single one lengthens it', (t) => {
  const tick = new AdaptiveTick(0)
  let nowMs = 0
  const ticks = [0.5, 0.5, 0.5, 1, 0.5, 1, 1, targetLoad, 1].map((load) => {
    for (let n = 0; n < loadMs; n++) tick.countMessage(++nowMs)
    tick.adapt(load, nowMs)
    return tick.ms
  })
  const [first = 0, second = 0, third = 0] = ticks.splice(6)
  t.strictSame(ticks, [0, 0, 0, 0, 0, 0])
  compare(t, first, '>', 0)
  compare(t, third, '>', second)
  t.end()
})

test('one long measurement does not erase what a node knows of its capacity', (t) => {
  const tick = new AdaptiveTick(0)
  tick.adapt(1, 0)
  for (let n = 0; n < 10_000; n++) tick.countMessage(n)
  tick.adapt(1, 10_000)
  compare(t, tick.ms, '>', 0)
  compare(t, tick.ms, '<', maxMs / 2)
  t.end()
})

test('a node that knows its capacity has a tick for a burst before it has measured the load', (t) => {
  const model = new Model()
  model.settle(4500)
  model.run(100, 60_000)
  model.nowMs += 60_000
  compare(t, Math.max(...model.run(12_000, 0.7 * loadMs)), '>', 10)
  t.end()
})

test('a pause between two bursts does not make a node forget its capacity', (t) => {
  const model = new Model()
  model.otherLoad = 0
  model.settle(6000)
  model.run(6000, loadMs / 2)
  model.nowMs += 2000
  compare(t, Math.max(...model.run(12_000, loadMs)), '>', 10)
  t.end()
})

test('a long overload leaves no tick behind', (t) => {
  const model = new Model()
  model.run(12_000, 10_000)
  model.run(500, 500)
  t.equal(model.run(500, 1000).at(-1), 0)
  t.end()
})

test('few messages neither wait at a node that is busy with other work, nor teach it a low capacity', (t) => {
  const model = new Model()
  model.otherLoad = 1
  t.equal(model.settle(minRate / 2).at(-1), 0)
  t.equal(model.run(10 * minRate, loadMs / 2).at(-1), 0)
  t.equal(median(model.settle(4 * minRate)), maxMs)
  t.end()
})

test('however long a node is busy, a rate below the minimum gets no tick', (t) => {
  const model = new Model()
  model.otherLoad = 1
  model.settle(1.3 * minRate)
  t.equal(model.settle(minRate / 2).at(-1), 0)
  t.end()
})

test('after a tick has ended, the usual swings of the rate do not bring it back', (t) => {
  const model = new Model()
  model.otherLoad = 1
  model.settle(1000)
  model.otherLoad = 0.02
  model.settle(1000)
  t.equal(model.run(1500, 1000).at(-1), 0)
  t.end()
})
