import { test } from 'tap'
import { SharedLimit } from '../../src/core/channels/quota.js'
import type { NodeHandle } from '../../src/http/bus.js'
import type { Counters } from '../../src/http/counters.js'
import { httpDefaults } from '../../src/http/limits.js'
import type { Stream } from '../../src/http/stream.js'
import { Streams } from '../../src/http/stream.js'
import { WorkQueue } from '../../src/runtime/work-queue.js'

/** Streams that can all read on, each for this long. Returns the order in which they read. */
const readOn = async (count: number, eachMs: number, turns: number): Promise<number[]> => {
  let nowMs = 0
  const streams = new Streams({
    bus: {} as NodeHandle,
    counters: {} as Counters,
    options: httpDefaults,
    connections: { isClosing: false, isBacklogged: () => false, unsent: new SharedLimit(1, 1) },
    workQueue: new WorkQueue({ turnMs: 10 }, () => nowMs),
    authenticator: undefined,
  })
  let done = 0
  const resume = (): void => {
    done++
    nowMs += eachMs
  }
  for (let i = 0; i < count; i++) streams.resumeSoon({ resume, request: {} } as Stream)
  const seen: number[] = []
  for (let i = 0; i < turns; i++) {
    await new Promise(setImmediate)
    seen.push(done)
  }
  return seen
}

test('streams that catch up read until the time budget is used', async (t) => {
  t.strictSame(await readOn(5, 5, 4), [2, 4, 5, 5])
})

test('at least one does, and then others have their turn', async (t) => {
  t.strictSame(await readOn(3, 1000, 3), [1, 2, 3])
})
