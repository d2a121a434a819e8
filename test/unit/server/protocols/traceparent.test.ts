import { test } from 'tap'
import { parseTraceparent } from '../../../../src/server/protocols/traceparent.js'

const trace = '4bf92f3577b34da6a3ce929d0e0e4736'
const parent = '00f067aa0ba902b7'
const good = `00-${trace}-${parent}-01`

test('exactly the valid trace contexts are passed on', (t) => {
  const rows: readonly (readonly [text: unknown, handedOn: string | undefined])[] = [
    [good, good],
    [`00-${trace}-${parent}-00`, `00-${trace}-${parent}-00`],
    [`00-${trace}-${parent}-03`, `00-${trace}-${parent}-03`],
    [`cc-${trace}-${parent}-01`, good],
    [`cc-${trace}-${parent}-01-what-the-future-brings`, good],
    [`cc-${trace}-${parent}-fe`, `00-${trace}-${parent}-00`],
    [`cc-${trace}-${parent}-01.what`, undefined],
    [`${good}-more`, undefined],
    [`${good} `, undefined],
    [`ff-${trace}-${parent}-01`, undefined],
    [`00-${'0'.repeat(32)}-${parent}-01`, undefined],
    [`00-${trace}-${'0'.repeat(16)}-01`, undefined],
    [good.toUpperCase(), undefined],
    [good.slice(0, -1), undefined],
    [`00-${trace}${parent}-01`, undefined],
    [`0-${trace}-${parent}-01`, undefined],
    [`${good}, ${good}`, undefined],
    [`${good}\n`, undefined],
    ['', undefined],
    [[good], undefined],
    [undefined, undefined],
  ]
  for (const [text, handedOn] of rows) t.equal(parseTraceparent(text), handedOn, String(text))
  t.end()
})
