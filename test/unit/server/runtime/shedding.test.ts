// The rules by which the work queue sheds load, with a clock that only the tasks and the test move.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { overdueLimits, sheddingDefaults, WorkQueue } from '../../../../src/server/runtime/work-queue.js'
import { compare } from '../../../support/compare.js'

const { maxDelayMs, targetMs, overloadMs, windowMs } = sheddingDefaults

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
  clock.ms += maxDelayMs
  for (const name of 'abc') add('new', name)
  t.equal(await drain(), '-late c b a')
  await overload()
  for (const name of 'abc') add('ann', name)
  t.equal(await drain(), 'a b c')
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
  for (let i = 0; i < 100; i++) queue.deferConnection(work('new', 1))
  for (let i = 0; i < 2 * maxSliceMs; i++) queue.defer(work('ping', 1))
  const turns = [
    { socketsMs: afterMs, pings: afterMs },
    { socketsMs: 0, pings: sliceMs },
    { socketsMs: maxSliceMs + 1, pings: maxSliceMs },
  ]
  for (const { socketsMs, pings } of turns) {
    clock.ms += socketsMs
    queue.recordAccept()
    await nextTurn()
    t.strictSame(log.splice(0), [...Array<string>(pings).fill('ping'), ...Array<string>(20).fill('new')])
  }
  await drain()
})

test('a node refuses subscribers for a while after it has shed one, and during a flood', async (t) => {
  const { add, drain, queue, clock, overload } = setUp()
  await overload()
  t.notOk(queue.refusesSubscribers, 'the backlog of one user does not count')
  add('new', 'late')
  clock.ms += maxDelayMs
  await drain()
  t.ok(queue.refusesSubscribers)
  clock.ms += windowMs
  t.notOk(queue.refusesSubscribers)
  queue.recordAccept()
  await nextTurn()
  clock.ms += sheddingDefaults.floodMs
  t.ok(queue.refusesSubscribers)
})

test('queued work yields to a burst of connections even in long turns, but still runs in a flood', async (t) => {
  const { add, drain, queue, log, clock } = setUp()
  for (let i = 0; i < 200; i++) add('ann', 'a')
  const accept = async (turns: number, ms: number): Promise<number[]> => {
    const counts: number[] = []
    while (counts.length < turns) {
      queue.recordAccept()
      clock.ms += ms
      await nextTurn()
      counts.push(log.splice(0).length)
    }
    return counts
  }
  const { maxSkippedTurns, floodMs } = sheddingDefaults
  t.strictSame(await accept(maxSkippedTurns + 2, 10), [...Array<number>(maxSkippedTurns).fill(0), 20, 0])
  queue.defer(() => log.push('ping'))
  t.strictSame(await accept(1, 10), [21], 'a ping waits for no burst')
  await accept(1, floodMs)
  for (let i = 0; i < 100; i++) add('ann', 'b')
  t.strictSame(
    (await accept(8, 5)).map((count) => count > 0),
    [false, false, false, true, false, false, false, true],
  )
  await drain()
})

test('in a flood of connections, the queue stops yielding turns until the accept queue has been empty', async (t) => {
  const { add, drain, queue, log, clock } = setUp()
  const turn = async (ms: number, hasAccepted = true): Promise<number> => {
    if (hasAccepted) queue.recordAccept()
    clock.ms += ms
    await nextTurn()
    return log.splice(0).length
  }
  await turn(0)
  await turn(sheddingDefaults.floodMs - 1)
  t.notOk(queue.isFlooded)
  await turn(1)
  for (let i = 0; i < 100; i++) add('ann', 'a')
  for (let i = 1; i < sheddingDefaults.floodWaiting; i++) add('new', 'a')
  t.strictSame([await turn(1), queue.isFlooded], [0, true], 'unless few subscribers wait')
  for (let i = 0; i < 100; i++) add('new', 'a')
  t.strictSame([await turn(0), await turn(0)], [20, 20])
  t.strictSame([await turn(0, false), await turn(0), queue.isFlooded], [1, 0, false])
  await drain()
})
