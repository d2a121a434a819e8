// How the messages that a client of Centrifugo's protocol has missed are searched for.
import { test } from 'tap'
import { recover } from '../../../../../src/server/protocols/centrifugo/recovery.js'

test('a search is bounded on a channel that grows faster than it is read, and waits for the barrier last', (t) => {
  const reads = recover({ epoch: '', offset: 1 }, { maxRecoveryMessages: 100, maxRecoveryBytes: 1000 })
  const message = { channel: 'a', id: 'id', head: '', tail: '}' }
  const starts: unknown[] = []
  let count = 0
  for (let step = reads.next(); !step.done; step = reads.next({ messages: [message], cursor: 'next', more: true })) {
    count++
    if ('last' in Object(step.value.from)) starts.push([step.value.from, step.value.needsBarrier])
  }
  t.equal(count, 8 + 64 + 101)
  t.strictSame(starts, [
    [{ last: 8 }, false],
    [{ last: 64 }, false],
    [{ last: 101 }, true],
  ])
  t.end()
})
