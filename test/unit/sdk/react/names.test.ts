// Which channels stay when a hook's target changes.
import { test } from 'tap'
import type { Message } from '../../../../src/sdk/client/public.js'
import { createMatcher, intersect, narrowMessage, parseTarget, subtract } from '../../../../src/sdk/react/names.js'

test('the order and the form of a target do not matter', (t) => {
  t.strictSame(parseTarget(['b', 'a', 'b']), { channels: ['a', 'b'], patterns: [] })
  t.strictSame(parseTarget('a'), parseTarget({ channels: ['a'], patterns: [] }))
  t.end()
})

test('a channel stays if a pattern covers it before or after the change', (t) => {
  const before = { channels: ['a1', 'x'], patterns: ['b*', 'c*'] }
  const after = { channels: ['b1', 'y'], patterns: ['a*', 'c1*'] }
  t.strictSame(intersect(before, after), { channels: ['a1', 'b1'], patterns: ['c1*'] })
  t.strictSame(subtract(after, before), { channels: ['y'], patterns: ['a*'] })
  t.equal(intersect(before, { channels: ['y'], patterns: [] }), undefined)
  t.end()
})

test('a message to several channels loses the names that have left', (t) => {
  const message = { channel: 'a', channels: ['a', 'b', 'c'] } as unknown as Message
  const narrowTo = (...channels: string[]) => narrowMessage(message, createMatcher({ channels, patterns: [] }))
  t.equal(narrowTo('a', 'b', 'c'), message)
  t.strictSame(narrowTo('b', 'c'), { channel: 'b', channels: ['b', 'c'] })
  t.strictSame(narrowTo('c'), { channel: 'c' })
  t.equal(narrowTo('d'), undefined)
  t.end()
})
