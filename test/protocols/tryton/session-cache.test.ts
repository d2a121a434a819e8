import { test } from 'tap'
import { SessionCache, type Verdict } from '../../../src/protocols/tryton/session-cache.js'

const limits = { validMs: 100, invalidMs: 10, entriesMax: 3 }

test('each kind of verdict has its time', async (t) => {
  let now = 0
  const verdicts = new SessionCache(limits, () => now)
  await verdicts.ask('good', async () => 'valid')
  await verdicts.ask('bad', async () => 'invalid')
  t.same([verdicts.known('good'), verdicts.known('bad')], ['valid', 'invalid'])
  now = 10
  t.same([verdicts.known('good'), verdicts.known('bad')], ['valid', undefined])
  now = 100
  t.same([verdicts.known('good'), verdicts.size], [undefined, 0])
})

test('there are never more than so many, and the oldest go', async (t) => {
  const verdicts = new SessionCache(limits, () => 0)
  for (const key of ['a', 'b', 'c', 'a', 'd', 'e']) await verdicts.ask(key, async () => 'valid')
  t.same(
    ['a', 'b', 'c', 'd', 'e'].filter((key) => verdicts.known(key)),
    ['a', 'd', 'e'],
  )
})

test('a failed check is no verdict', async (t) => {
  const verdicts = new SessionCache(limits, () => 0)
  const failing = (): Promise<Verdict> => Promise.reject(new Error('down'))
  await t.rejects(Promise.all([verdicts.ask('a', failing), verdicts.ask('a', failing)]), { message: 'down' })
  t.equal(verdicts.checks, 1)
  t.equal(verdicts.known('a'), undefined)
  t.equal(await verdicts.ask('a', async () => 'valid'), 'valid')
})
