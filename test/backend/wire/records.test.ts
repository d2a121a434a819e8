import { test } from 'tap'
import { packRecords, parseRecords } from '../../../src/backend/wire/records.js'
import { joinNames } from '../../../src/core/channels/names.js'
import { makeNodeId } from '../../../src/core/log/node-id.js'
import type { Lasting } from '../../../src/core/log/record.js'

const transfer = (lasting: Lasting, channel = 'a'): Lasting | undefined => {
  const record = { database: 'main', channel, head: '', tail: '}', seq: 1, time: 100, lasting }
  return parseRecords(packRecords([record], 0), 0)[0]?.lasting
}

test('a lasting value keeps its end and its place', (t) => {
  const untilMs = Date.UTC(2100, 0)
  const original = { seq: 7, time: 99, origin: { id: makeNodeId(1, () => 0.5) } }
  t.strictSame(transfer({ untilMs }), { untilMs })
  t.strictSame(transfer({ untilMs, original }), { untilMs, original })
  t.throws(() => transfer({ untilMs, original: { ...original, time: 101 } }), 'an original after its copy')
  t.throws(() => transfer({ untilMs }, joinNames(['a', 'b'])), /several channels/)
  t.end()
})
