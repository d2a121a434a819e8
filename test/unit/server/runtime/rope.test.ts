import { test } from 'tap'
import { type Output, Rope, RopeBuilder, toWritable, wrapOutput } from '../../../../src/server/runtime/rope.js'
import { fc } from '../../../support/seed.js'

const letters = fc.string({
  unit: fc.integer({ min: 0, max: 255 }).map((code) => String.fromCharCode(code)),
  maxLength: 6,
})
/** Most texts are short. Some are long enough to be kept as they are. */
const text = fc.tuple(letters, fc.constantFrom(0, 1, 3, 400, 9000)).map(([word, times]) => word.repeat(times))
const texts = fc.array(text, { maxLength: 12 })

const ropeOf = (parts: readonly string[]): Output => {
  const builder = new RopeBuilder()
  for (const part of parts) builder.add(part)
  return builder.end()
}

test('a rope has the bytes and the length of its parts', async (t) => {
  await fc.assert(
    fc.property(texts, texts, (some, more) => {
      const bodies = [ropeOf(some), wrapOutput('<', ropeOf(some), '>'), wrapOutput(some.join(''), ropeOf(more))]
      const expected = [some.join(''), `<${some.join('')}>`, [...some, ...more].join('')]
      for (const [i, body] of bodies.entries()) {
        t.equal(body.length, expected[i]?.length)
        for (const got of [String(body), toWritable(body).toString('latin1')])
          if (got !== expected[i]) t.fail('not what it was put together of')
      }
    }),
  )
})

test('all sockets that get a rope share its bytes', (t) => {
  const rope = new Rope(['a'.repeat(20_000), 'b'.repeat(30_000)])
  t.equal(toWritable(rope), toWritable(rope))
  t.end()
})
