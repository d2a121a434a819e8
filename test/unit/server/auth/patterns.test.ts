import { test } from 'tap'
import { Glob } from '../../../../src/core/channels/glob.js'
import { Patterns } from '../../../../src/server/auth/permissions.js'
import { fc } from '../../../support/seed.js'

const isLike = (pattern: string, text: string): boolean => new Glob(pattern).matches(text)

const asRegExp = (pattern: string): RegExp =>
  new RegExp(`^${[...pattern].map((letter) => (letter === '*' ? '[^]*' : letter)).join('')}$`)

test('a pattern matches like the equal regular expression', async (t) => {
  const pattern = fc.string({ unit: fc.constantFrom('a', 'b', '*'), maxLength: 8 })
  const text = fc.string({ unit: fc.constantFrom('a', 'b'), maxLength: 10 })
  await fc.assert(
    fc.property(pattern, text, (p, s) => isLike(p, s) === asRegExp(p).test(s)),
    { numRuns: 5000 },
  )
  t.pass()
})

test('no pattern takes long to match', (t) => {
  t.notOk(isLike(`${'*a'.repeat(128)}b`, 'a'.repeat(256)))
  t.end()
})

test('a list of patterns allows a name that matches any of them', (t) => {
  const patterns = new Patterns(['a', 'b.*'])
  t.strictSame(
    ['a', 'b.', 'b.c', 'ab', 'b', '*'].map((text) => patterns.matches(text)),
    [true, true, true, false, false, false],
  )
  t.ok(new Patterns([]).isEmpty)
  t.end()
})
