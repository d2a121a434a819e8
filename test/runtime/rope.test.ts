import fc from 'fast-check'
import { test } from 'tap'
import { type Body, detachScratch, framed, plain, Rope, RopeBuilder } from '../../src/runtime/rope.js'

const letters = fc.string({
  unit: fc.integer({ min: 0, max: 255 }).map((code) => String.fromCharCode(code)),
  maxLength: 6,
})
/** Most texts are short. Some are long enough to be kept as they are. */
const text = fc.tuple(letters, fc.constantFrom(0, 1, 3, 400, 9000)).map(([word, times]) => word.repeat(times))
const texts = fc.array(text, { maxLength: 12 })

const ropeOf = (parts: readonly string[]): Body => {
  const builder = new RopeBuilder()
  for (const part of parts) builder.add(part)
  return builder.end()
}

const written = (body: Body): string =>
  typeof body === 'string' ? body : Buffer.from(body.borrow()).toString('latin1')

test('a rope has the bytes and the length of its parts', (t) => {
  fc.assert(
    fc.property(texts, texts, (some, more) => {
      const bodies = [ropeOf(some), framed('<', ropeOf(some), '>'), framed(some.join(''), ropeOf(more))]
      const expected = [some.join(''), `<${some.join('')}>`, [...some, ...more].join('')]
      for (const [i, body] of bodies.entries()) {
        t.equal(body.length, expected[i]?.length)
        // Borrowed twice, as for two subscribers, and once for good.
        for (const got of [written(body), written(body), String(body), plain(body).toString('latin1')])
          if (got !== expected[i]) t.fail('not what it was put together of')
      }
    }),
  )
  t.end()
})

const long = (letter: string): Rope => new Rope([letter.repeat(20_000), letter.repeat(30_000)])

test('ropes share a scratch buffer until the system reads from it', (t) => {
  const first = long('a').borrow()
  const second = long('b').borrow()
  t.equal(first.buffer, second.buffer)
  detachScratch(second)
  const third = long('c').borrow()
  t.not(third.buffer, second.buffer)
  t.match(second.toString('latin1'), /^b{50000}$/)
  detachScratch(Buffer.alloc(10))
  t.equal(long('d').borrow().buffer, third.buffer, 'what is on none of them keeps none')
  t.end()
})

test('a rope that is written twice gets bytes of its own', (t) => {
  const rope = long('a')
  rope.borrow()
  const own = rope.borrow()
  t.equal(own, rope.whole())
  long('b').borrow()
  t.match(own.toString('latin1'), /^a{50000}$/)
  t.end()
})

test('a rope larger than the scratch buffer gets its own buffer', (t) => {
  const rope = (letter: string): Rope => new Rope([letter.repeat(400_000)])
  t.not(rope('a').borrow().buffer, rope('b').borrow().buffer)
  t.end()
})
