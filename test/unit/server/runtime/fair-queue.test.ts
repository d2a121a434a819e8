import { getEventListeners } from 'node:events'
import { test } from 'tap'
import { FairQueue, QueueFullError } from '../../../../src/server/runtime/fair-queue.js'

const never = (): AbortSignal => new AbortController().signal

/** Tasks that run until the test ends them. */
class Tasks {
  readonly started: string[] = []
  readonly #ends = new Map<string, () => void>()

  task = (name: string) => (): Promise<void> => {
    this.started.push(name)
    return new Promise((resolve) => this.#ends.set(name, resolve))
  }

  end(name: string): void {
    this.#ends.get(name)?.()
  }
}

test('a group takes at most half of the slots', async (t) => {
  const queue = new FairQueue(4, 100)
  const tasks = new Tasks()
  const run = (name: string, ...groups: string[]): Promise<void> => queue.run(groups, never(), tasks.task(name))
  const slow = [run('a1', 'a'), run('a2', 'a'), run('a3', 'a'), run('a4', 'a')]
  const other = run('b1', 'b')
  const both = run('c1', 'a', 'c')
  t.strictSame(tasks.started, ['a1', 'a2', 'b1'])
  tasks.end('b1')
  await other
  t.strictSame(tasks.started, ['a1', 'a2', 'b1'], 'the last places stay free for others')
  tasks.end('a1')
  await slow[0]
  t.strictSame(tasks.started.slice(3), ['a3'], 'the task that waited longest is next')
  for (const [name, end] of Object.entries({ a2: slow[1], a3: slow[2], a4: slow[3], c1: both })) {
    tasks.end(name)
    await end
  }
  t.strictSame(tasks.started.slice(3), ['a3', 'a4', 'c1'])
})

test('a task that ends, fails or waits too long frees its slot', async (t) => {
  const queue = new FairQueue(2, 4)
  const tasks = new Tasks()
  const failing = queue.run(['a'], never(), () => Promise.reject(new Error('no')))
  await t.rejects(failing, { message: 'no' })
  const first = queue.run(['a'], never(), tasks.task('first'))
  const late = new AbortController()
  const waiting = queue.run(['a'], late.signal, tasks.task('late'))
  late.abort(new Error('too late'))
  await t.rejects(waiting, { message: 'too late' })
  tasks.end('first')
  await first
  t.strictSame(tasks.started, ['first'])
  t.equal(await queue.run(['a'], never(), async () => 5), 5)
})

test('a task that has waited leaves no listener on its signal', async (t) => {
  const queue = new FairQueue(1, 100)
  const signal = never()
  await Promise.all(['a', 'b', 'c'].map((group) => queue.run([group], signal, async () => {})))
  t.equal(getEventListeners(signal, 'abort').length, 0)
})

test('a group may queue at most half of the tasks', async (t) => {
  const queue = new FairQueue(2, 8)
  const tasks = new Tasks()
  for (const name of ['a1', 'a2', 'a3', 'a4']) void queue.run(['a'], never(), tasks.task(name))

  await t.rejects(queue.run(['a'], never(), tasks.task('a5')), new QueueFullError())
  void queue.run(['b'], never(), tasks.task('b1'))
  t.strictSame(tasks.started, ['a1', 'b1'])
})
