import { test } from 'tap'
import { WriteBatch } from '../../../../src/server/runtime/write-batch.js'
import { compare } from '../../../support/compare.js'

const shot = (fired: string[], name: string, length = 100) => ({
  reply: { length },
  write: () => void fired.push(name),
})

test('a single write happens immediately, and many in a row are batched in order', async (t) => {
  const fired: string[] = []
  const volley = new WriteBatch((error) => t.fail(String(error)))
  volley.add(shot(fired, 'alone'), 10)
  t.strictSame(fired, ['alone'])
  volley.add(shot(fired, 'second'), 10.01)
  volley.add(shot(fired, 'third'), 10.02)
  t.strictSame(fired, ['alone'])
  await new Promise(setImmediate)
  t.strictSame(fired, ['alone', 'second', 'third'])
  volley.add(shot(fired, 'later'), 11)
  t.strictSame(fired.at(-1), 'later')
})

test('a failed write does not prevent the others', async (t) => {
  const fired: string[] = []
  const errors: unknown[] = []
  const volley = new WriteBatch((error) => errors.push(error))
  volley.add(shot(fired, 'alone'), 10)
  volley.add(
    {
      reply: { length: 100 },
      write: () => {
        throw new Error('it fails')
      },
    },
    10,
  )
  volley.add(shot(fired, 'behind'), 10)
  await new Promise(setImmediate)
  t.strictSame(fired, ['alone', 'behind'])
  t.match(errors, [{ message: 'it fails' }])
})

test('a very large batch starts writing before the turn ends', async (t) => {
  const fired: string[] = []
  const volley = new WriteBatch((error) => t.fail(String(error)))
  const names = Array.from({ length: 1000 }, (_, n) => `${n}`)
  for (const name of names) volley.add(shot(fired, name), 10)
  compare(t, fired.length, '>', 500)
  compare(t, fired.length, '<', 1000)
  await new Promise(setImmediate)
  t.strictSame(fired, names)
})

test('large writes are spread over several turns of the event loop, in order', async (t) => {
  const fired: string[] = []
  const volley = new WriteBatch((error) => t.fail(String(error)))
  const large = ['a', 'b', 'c', 'd', 'e']
  volley.add(shot(fired, 'alone'), 10)
  for (const name of large) volley.add(shot(fired, name, 2 ** 17), 10)
  await new Promise(setImmediate)
  t.strictSame(fired, ['alone', 'a', 'b'])
  volley.add(shot(fired, 'small'), 10)
  await new Promise(setImmediate)
  t.strictSame(fired, ['alone', 'a', 'b', 'c', 'd'])
  await new Promise(setImmediate)
  t.strictSame(fired, ['alone', ...large, 'small'])
})
