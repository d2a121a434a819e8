import { test } from 'tap'
import { createRevisionDecoder, type Revision, RevisionEncoder } from '../../../../src/sdk/ai-sdk/revisions.js'
import { fc } from '../../../support/seed.js'

test('revisions restore each value, and never split a character', async (t) => {
  // These three share their first or their second UTF-16 code unit.
  const data = fc.string({ unit: fc.constantFrom('a', '"', '\u{1f514}', '\u{1f515}', '\u{1f914}'), maxLength: 4 })
  const chunks = fc.array(fc.record({ type: fc.constant('data-x' as const), id: fc.constantFrom('1', '2'), data }))
  await fc.assert(
    fc.property(chunks, (sent) => {
      const encoder = new RevisionEncoder()
      const revisions = sent.map((chunk) => encoder.encode(chunk) as Revision)
      const isWhole = revisions.every(({ text }) => !/\p{Surrogate}/u.test(text))
      return isWhole && JSON.stringify(revisions.map(createRevisionDecoder())) === JSON.stringify(sent)
    }),
  )
  t.pass()
})
