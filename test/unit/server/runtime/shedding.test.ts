// The rules by which the work queue sheds load, with a clock that only the tasks and the test move.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import {
  backlogLimits,
  overdueLimits,
  sheddingDefaults,
  skipLimits,
  WorkQueue,
} from '../../../../src/server/runtime/work-queue.js'
import { compare } from '../../../support/compare.js'

const { maxDelayMs, maxConnectDelayMs, targetMs, overloadMs, windowMs } = sheddingDefaults

const setUp = () => {
  const clock = { ms: 0 }
  const queue = new WorkQueue({ ...httpDefaults, turnMs: 1 }, () => clock.ms)
  /** The names of the tasks that have run. That of a shed one begins with a minus. */
  const log: string[] = []
  const work = (name: string, ms: number) => (): void => {
    log.push(name)
    clock.ms += ms
  }
  const request = (name: string, isAbandoned: boolean) => ({ isAbandoned, shed: work(`-${name}`, 0) })
  const add = (principal: string, name: string, { ms = 1, isAbandoned = false } = {}): void =>
    principal === 'new'
      ? queue.deferConnection(work(name, ms), request(name, isAbandoned))
      : queue.defer(work(name, ms), principal, request(name, isAbandoned))
  const drain = async (): Promise<string> => {
    while (queue.isBusy) await nextTurn()
    return log.splice(0).join(' ')
  }
  const overload = async (): Promise<void> => {
    add('other', 'late')
    clock.ms += maxDelayMs
    await drain()
  }
  return { clock, queue, log, work, add, drain, overload }
}

test('a burst is served whole, unless it takes longer than the longest delay', async (t) => {
  const { add, drain, queue, clock } = setUp()
  for (const name of 'abcdef') add('ann', name, { ms: maxDelayMs / 4 })
  t.equal(await drain(), 'a b c d -e -f')
  t.equal(queue.delayMs, maxDelayMs)
  clock.ms += windowMs
  t.equal(queue.delayMs, 0, 'the delay is forgotten')
  add('ann', 'g')
  clock.ms += 7
  await drain()
  t.equal(queue.delayMs, 7)
})

test('work that is no request is never shed', async (t) => {
  const { queue, work, clock, drain } = setUp()
  queue.defer(work('page', 1), 'ann')
  clock.ms += 10 * maxDelayMs
  t.equal(await drain(), 'page')
})

test('only the principal that wants more than its share is shed', async (t) => {
  const { add, drain, queue, log, clock } = setUp()
  for (let i = 0; i < 3000; i++) add('heavy', 'heavy')
  for (let nextMs = 0; queue.isBusy; await nextTurn())
    for (; nextMs < clock.ms; nextMs += 10) {
      t.equal(queue.shouldReject('light'), false, { silent: true })
      add('light', 'light')
    }
  t.ok(log.includes('-heavy'))
  t.notMatch(await drain(), '-light')
})

test('during overload, new requests are rejected while their principal has an old one waiting', async (t) => {
  const { add, drain, queue, clock, overload } = setUp()
  add('ann', 'a')
  clock.ms += targetMs
  t.notOk(queue.shouldReject('ann'), 'not before anything was shed')
  await overload()
  add('ann', 'b')
  clock.ms += targetMs - 1
  t.notOk(queue.shouldReject('ann'))
  clock.ms++
  t.ok(queue.shouldReject('ann'))
  t.notOk(queue.shouldReject('bob'))
  clock.ms += overloadMs - 1
  t.ok(queue.shouldReject('ann'), 'a rejection prolongs the overload')
  await drain()
  clock.ms += overloadMs
  add('ann', 'c')
  clock.ms += targetMs
  t.notOk(queue.shouldReject('ann'), 'the overload is over')
  t.equal(await drain(), 'c')
})

test('a request whose client has gone is shed sooner, and during overload always', async (t) => {
  const { add, drain, clock, overload } = setUp()
  add('ann', 'a', { isAbandoned: true, ms: targetMs })
  add('ann', 'b', { isAbandoned: true })
  t.equal(await drain(), 'a -b')
  clock.ms += overloadMs
  await overload()
  add('ann', 'c', { isAbandoned: true })
  t.equal(await drain(), '-c')
})

test('during overload the newest connection is served first, and the requests of a user stay in order', async (t) => {
  const { add, drain, clock, overload } = setUp()
  for (const name of 'abc') add('new', name)
  t.equal(await drain(), 'a b c')
  add('new', 'late')
  clock.ms += maxConnectDelayMs
  for (const name of 'abc') add('new', name)
  t.equal(await drain(), '-late c b a')
  await overload()
  for (const name of 'abc') add('ann', name)
  t.equal(await drain(), 'a b c')
})

test('a new subscriber may wait longer than a request', async (t) => {
  const { add, drain, clock } = setUp()
  add('new', 'a')
  add('new', 'b')
  clock.ms += maxConnectDelayMs - 1
  t.equal(await drain(), 'a -b')
})

test('a new subscriber is served between two rejections, but not between two clients that have gone', async (t) => {
  const { add, drain, clock } = setUp()
  for (const name of 'ab') add('new', name, { isAbandoned: true })
  for (const name of 'cde') add('new', name)
  clock.ms += maxConnectDelayMs
  for (const name of 'xyz') add('new', name)
  t.equal(await drain(), '-a -b -c z -d y -e x')
})

test('pings and deliveries get most of the time beside a thousand users, but not all', async (t) => {
  const { add, drain, queue, work } = setUp()
  for (let i = 0; i < 1000; i++) add(`user${i}`, 'user')
  for (let i = 0; i < 150; i++) queue.defer(work('ping', 1))
  const order = (await drain()).split(' ')
  t.equal(order[0], 'ping')
  compare(t, order.lastIndexOf('ping'), '<', 200)
  compare(t, order.lastIndexOf('ping'), '>', 190)
})

test('overdue pings run ahead of new connections, but leave time for sockets and users in each turn', async (t) => {
  const { drain, queue, work, clock, log } = setUp()
  const { afterMs, sliceMs, maxSliceMs } = overdueLimits
  for (let i = 0; i < 1000; i++) queue.deferConnection(work('new', 1))
  for (let i = 0; i < 10 * maxSliceMs; i++) queue.defer(work('ping', 1))
  const turns = [
    { socketsMs: afterMs, pings: afterMs },
    { socketsMs: 0, pings: sliceMs },
    { socketsMs: maxSliceMs + 1, pings: maxSliceMs },
  ]
  for (const { socketsMs, pings } of turns) {
    clock.ms += socketsMs
    await nextTurn()
    t.equal(log.indexOf('new'), pings)
    t.equal(log.splice(0).length, pings + backlogLimits.maxSliceMs)
  }
  await drain()
})

test('a node refuses subscribers for a while after it has shed one, and during a flood', async (t) => {
  const { add, drain, queue, clock, overload } = setUp()
  await overload()
  t.notOk(queue.refusesSubscribers, 'the backlog of one user does not count')
  add('new', 'late')
  clock.ms += maxConnectDelayMs
  await drain()
  t.ok(queue.refusesSubscribers)
  clock.ms += windowMs
  t.notOk(queue.refusesSubscribers)
  queue.recordAccept()
  await nextTurn()
  clock.ms += sheddingDefaults.floodMs
  t.ok(queue.refusesSubscribers)
})

/** Returns a function that runs turns in which sockets take `ms`, and resolves with the number of tasks in each. */
const countTasks =
  ({ queue, log, clock }: ReturnType<typeof setUp>) =>
  async (turns: number, ms: number, isAccepting: boolean): Promise<number[]> => {
    const counts: number[] = []
    while (counts.length < turns) {
      if (isAccepting) queue.recordAccept()
      clock.ms += ms
      await nextTurn()
      counts.push(log.splice(0).length)
    }
    return counts
  }

test('all work yields to a burst of connections, for a limited number of turns and a limited time', async (t) => {
  const parts = setUp()
  const run = countTasks(parts)
  for (let i = 0; i < 1000; i++) parts.add('ann', 'a')
  const skipped = Array<number>(skipLimits.turns).fill(0)
  t.strictSame(await run(skipLimits.turns + 1, 0, true), [...skipped, backlogLimits.minSliceMs])
  t.strictSame(await run(1, 0, false), [1], 'the burst has ended')

  parts.queue.defer(parts.work('ping', 0))
  parts.clock.ms += overdueLimits.afterMs
  t.strictSame(await run(2, skipLimits.ms / 2, true), [0, 0], 'the ping is overdue')
  parts.queue.recordAccept()
  parts.clock.ms += skipLimits.ms / 2
  await nextTurn()
  t.equal(parts.log[0], 'ping')
  await parts.drain()
})

test('a backlog of new subscribers is served in long slices', async (t) => {
  const { subscribers, minSliceMs, maxSliceMs } = backlogLimits
  const parts = setUp()
  const run = countTasks(parts)
  for (let i = 1; i < subscribers; i++) parts.add('new', 'a')
  t.strictSame(await run(1, 0, false), [1], 'a few subscribers are no backlog')
  for (let i = 0; i < 2; i++) parts.add('new', 'a')
  t.strictSame(await run(1, 0, false), [minSliceMs])
  for (let i = 0; i < 1000; i++) parts.add('new', 'a')
  t.strictSame(await run(1, maxSliceMs - 1, false), [maxSliceMs - 1])
  t.strictSame(await run(1, maxSliceMs + 1, false), [maxSliceMs])
  await parts.drain()
})

test('in a flood, the port accepts subscribers only as fast as the queue serves them', async (t) => {
  const { subscribers, minSliceMs } = backlogLimits
  const parts = setUp()
  const run = countTasks(parts)
  await run(1, 0, true)
  for (let i = 0; i < subscribers; i++) parts.add('new', 'a')
  t.strictSame(await run(1, 0, true), [0], 'a burst is accepted first')
  t.intercept(parts.queue, 'isFlooded', { value: true })
  t.strictSame(await run(2, 0, true), [minSliceMs, 0])
  await parts.drain()
})

test('in a flood, the queue gets more time than accepting, until the accept queue has been empty', async (t) => {
  const parts = setUp()
  const { queue } = parts
  const run = countTasks(parts)
  await run(2, sheddingDefaults.floodMs - 1, true)
  t.notOk(queue.isFlooded)
  parts.clock.ms++
  t.ok(queue.isFlooded)

  for (let i = 0; i < 1000; i++) parts.add('ann', 'a')
  const acceptMs = 20
  await run(1, acceptMs - 1, true)
  t.equal((await run(skipLimits.turns, 0, true)).at(-1), backlogLimits.floodWeight * acceptMs)
  const { floodWeight, maxSliceMs } = backlogLimits
  t.strictSame(
    await run(2, maxSliceMs, true),
    [0, floodWeight * maxSliceMs],
    'also on a node that is short of CPU time',
  )
  t.strictSame([await run(1, 0, false), queue.isFlooded], [[1], false])
  await parts.drain()
})
