// How the work queue shares time between tasks, clients and other events.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { immediateMs, WorkQueue } from '../../../../src/server/runtime/work-queue.js'

test('runs as many tasks in order as the time budget allows', async (t) => {
  let nowMs = 0
  const turns = new WorkQueue({ ...httpDefaults, turnMs: 2 }, () => nowMs)
  const order: string[] = []
  const work = (name: string, more?: string): void =>
    turns.defer(() => {
      order.push(name)
      nowMs++
      if (more) work(more)
    })
  work('a', 'e')
  for (const name of ['b', 'c', 'd']) work(name)
  t.ok(turns.isBusy)
  for (let turn = 1; turn <= 3; turn++) {
    await nextTurn()
    order.push('others')
  }
  t.strictSame(order, ['a', 'b', 'others', 'c', 'd', 'others', 'e', 'others'])
  t.notOk(turns.isBusy)
})

test('waiting work gets as much time as other events, up to 20 times its own', async (t) => {
  let nowMs = 0
  const turns = new WorkQueue({ ...httpDefaults, turnMs: 1 }, () => nowMs)
  let done = 0
  for (let i = 0; i < 100; i++)
    turns.defer(() => {
      done++
      nowMs++
    }, 'ann')
  const counts: number[] = []
  for (const othersMs of [0, 0, 7, 500]) {
    const before = done
    nowMs += othersMs
    await nextTurn()
    counts.push(done - before)
  }
  t.strictSame(counts, [1, 1, 7, 20])
})

test('runs many tasks in order and releases them', async (t) => {
  const turns = new WorkQueue({ ...httpDefaults, turnMs: 0 }, () => 0)
  const done: number[] = []
  for (let n = 0; n < 1000; n++) turns.defer(() => done.push(n))
  for (let n = 0; n < 600; n++) await nextTurn()
  turns.defer(() => done.push(1000))
  while (turns.isBusy) await nextTurn()
  t.strictSame(
    done,
    Array.from({ length: 1001 }, (_, n) => n),
  )
})

test('new tasks alternate with older ones', async (t) => {
  const order: string[] = []
  const turns = new WorkQueue({ ...httpDefaults, turnMs: 10 }, () => order.length / 4)
  for (const name of ['x', 'y']) turns.deferConnection(() => order.push(name))
  for (const name of ['a', 'b', 'c', 'd']) turns.defer(() => order.push(name), 'ann')
  await nextTurn()
  t.equal(order.join(''), 'xaybcd')
  t.notOk(turns.isBusy)
  turns.deferConnection(() => {
    throw new Error('a bug')
  })
  turns.deferConnection(() => order.push('z'))
  const [error] = await new Promise<unknown[]>((resolve) => {
    const others = process.listeners('uncaughtException')
    process.removeAllListeners('uncaughtException')
    process.once('uncaughtException', (...args) => {
      for (const other of others) process.on('uncaughtException', other)
      resolve(args)
    })
  })
  t.match(error, { message: 'a bug' })
  while (turns.isBusy) await nextTurn()
  t.equal(order.join(''), 'xaybcdz', 'an exception does not block later tasks')
})

test('requests run immediately until their budget is spent, and never overtake their own client', async (t) => {
  let nowMs = 0
  const queue = new WorkQueue({ ...httpDefaults, turnMs: 2 }, () => nowMs)
  const work = (): void => {
    nowMs += 0.6 * immediateMs
  }
  t.strictSame(
    ['a', 'a', 'a', 'b'].map((client) => queue.tryNow(client, work)),
    [true, true, false, false],
  )
  await nextTurn()
  queue.defer(work, 'a')
  t.strictSame(
    ['a', 'b'].map((client) => queue.tryNow(client, work)),
    [false, true],
  )
})

test('clients that wait get equal time, however many or long their tasks are', async (t) => {
  let nowMs = 0
  const queue = new WorkQueue({ ...httpDefaults, turnMs: 1000 }, () => nowMs)
  let order = ''
  const add = (client: string, count: number, ms: number): void => {
    for (let i = 0; i < count; i++)
      queue.defer(() => {
        order += client
        nowMs += ms
      }, client)
  }
  add('E', 5, 1)
  add('a', 6, 0.25)
  await nextTurn()
  t.equal(order, 'EaaaaEaaEEE')
})

test('all tasks share one time budget', async (t) => {
  let nowMs = 0
  const turns = new WorkQueue({ ...httpDefaults, turnMs: 2 }, () => nowMs)
  /** Moves the clock until the budget is used up, and returns that time. */
  const useUp = (): number => {
    while (!turns.isTurnOver()) nowMs++
    return nowMs
  }
  t.strictSame([useUp(), useUp()], [2, 2])
  await nextTurn()
  t.equal(useUp(), 4)
  await nextTurn()
  const seen: number[] = []
  nowMs = 10
  turns.defer(() => {
    nowMs = 11
    seen.push(useUp())
  })
  await nextTurn()
  t.strictSame(seen, [12], 'a deferred task has its own budget')
  nowMs = 20
  t.equal(useUp(), 22, 'which ends with it')
})
