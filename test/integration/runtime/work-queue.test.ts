import { test } from 'tap'
import { httpDefaults } from '../../../src/http/limits.js'
import { immediateMs, WorkQueue } from '../../../src/runtime/work-queue.js'
import { compare } from '../../support/compare.js'
import { codeOf, type RawConnection } from '../../support/raw-connection.js'
import { TestServer } from '../../support/test-server.js'

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

const publishing = (text: string): string => {
  const body = `{"channel":"a","message":{"text":"${text}"}}`
  // The fast path does not know this request, so node:http reads it.
  const head = ['POST /main/bus/publish HTTP/1.1', 'Host: h', 'TE: trailers', 'Content-Type: application/json']
  return `${head.join('\r\n')}\r\nContent-Length: ${body.length}\r\n\r\n${body}`
}

const allGood = async (connection: RawConnection, count: number): Promise<boolean> => {
  for (let i = 0; i < count; i++) if ((await connection.reply()).status !== 200) return false
  return true
}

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
    })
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
    throw new Error('a mistake')
  })
  turns.deferConnection(() => order.push('z'))
  const [error] = await new Promise<unknown[]>((resolve) => {
    const others = process.listeners('uncaughtException')
    process.removeAllListeners('uncaughtException')
    process.once('uncaughtException', (...told) => {
      for (const other of others) process.on('uncaughtException', other)
      resolve(told)
    })
  })
  t.match(error, { message: 'a mistake' })
  while (turns.isBusy) await nextTurn()
  t.equal(order.join(''), 'xaybcdz', 'a mistake holds up nobody')
})

test('requests run at once until their time in the turn is spent, and never overtake their own client', async (t) => {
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
  t.strictSame(seen, [12], 'what has waited has its own')
  nowMs = 20
  t.equal(useUp(), 22, 'which ends with it')
})

test('many pipelined requests for node:http are deferred and keep their order', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0 })
  let turn = 0
  const turns: number[] = []
  const texts: string[] = []
  const count = (): void => {
    turn++
    if (turns.length < 200) setImmediate(count)
  }
  setImmediate(count)
  server.bus.onStep = (input) => {
    turns.push(turn)
    if (input.type === 'publish') texts.push(...input.messages.map((message) => JSON.stringify(message)))
  }
  const connection = await server.open()
  connection.write(Array.from({ length: 200 }, (_, n) => publishing(`number ${n}.`)).join(''))
  t.ok(await allGood(connection, 200))
  const most = Math.max(...turns.map((each) => turns.filter((other) => other === each).length))
  t.ok(most <= 16, `${most} at a stretch`)
  t.equal(server.server.counters().http_fast_path, 0)
  t.strictSame(
    texts.map((text) => /number (\d+)\./.exec(text)?.[1]),
    Array.from({ length: 200 }, (_, n) => String(n)),
  )
})

test('a body in many chunks is complete', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0 })
  const connection = await server.open()
  const text = 'x'.repeat(900_000)
  let length = 0
  server.bus.onStep = (input) => {
    if (input.type === 'publish') length = Math.max(length, JSON.stringify(input.messages).length)
  }
  connection.write(publishing(text) + publishing('small'))
  t.equal((await connection.reply()).status, 200)
  compare(t, length, '>', text.length)
  t.equal((await connection.reply()).status, 200)
})

test('many requests that time out are answered in turns', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0, headerTimeoutMs: 50, checkMs: 10, lingerMs: 10 })
  const wires = await Promise.all(Array.from({ length: 20 }, () => server.open()))
  for (const [i, connection] of wires.entries()) if (i % 2 === 0) connection.write('GET /livez HTTP/1.1\r\nX: ')
  for (const connection of wires) {
    t.equal(codeOf(await connection.reply()), 'timeout')
    await connection.closed
  }
  t.equal(server.server.counters().http_refused, 20)
})
