import { stripVTControlCharacters } from 'node:util'
import { test } from 'tap'
import { redrawn } from '../../src/cli/status.js'
import { type Look, statusLines } from '../../src/cli/status-text.js'
import { Histogram } from '../../src/core/log/histogram.js'
import type { Status } from '../../src/index.js'

const lookAt = (published: number, atMs: number, publishMs: readonly number[]): Look => {
  const publish = new Histogram()
  for (const ms of publishMs) publish.add(ms)
  const status: Status = {
    id: 'a' as Status['id'],
    name: 'node-1',
    ready: true,
    state: 'ready',
    view: { id: '7', members: ['node-1'] },
    members: [
      {
        id: 'a' as Status['id'],
        name: 'node-1',
        address: '127.0.0.1:1',
        url: 'http://127.0.0.1:2',
        self: true,
        state: 'alive',
        ready: true,
        inView: true,
        lag: 0,
        subscribers: 3,
        heardMs: 0,
        unheard: [],
      },
    ],
    counters: { published, gaps_unknown_origin: 0 },
    gauges: { retained_bytes: 1234567 },
    log: { kind: 'mesh' },
    times: { publish: publish.spread(), delivery: new Histogram().spread() },
  }
  return { server: 'http://127.0.0.1:2', text: '', status, atMs }
}

test('the first status has totals, the next one the changes', (t) => {
  const before = lookAt(1000, 0, [9000])
  const first = statusLines(before, undefined).join('\n')
  t.match(first, /^node-1 is ready: 1 node, view #7, at http:\/\/127\.0\.0\.1:2\n\nNAME/)
  t.match(first, /^node-1 \* +ready +0 +3 +- +http:\/\/127\.0\.0\.1:2$/m)
  t.match(first, /^published +1,000 +- +retained bytes +1,234,567$/m)
  t.match(first, /publish +<= 10000 +<= 10000$/m)
  const apart = { ...before, status: { ...before.status, refusals: [{ address: '10.0.0.2:7500', reason: 'why' }] } }
  t.match(statusLines(apart, undefined)[1], 'not linked with 10.0.0.2:7500: why')
  const late = { ...before, status: { ...before.status, clockAheadSeconds: -7200 } }
  t.match(statusLines(late, undefined)[1], 'its clock is 7200 s behind most other nodes: set all clocks by NTP')
  const next = statusLines(lookAt(1500, 2000, [9000, 0.1, 0.1, 20_000]), before).join('\n')
  t.match(next, /^published +1,500 +250\.0 /m)
  t.match(next, /publish +<= 0\.5 +> 10000$/m, 'of the last seconds only')
  t.match(next, /delivery +- +-$/m)
  t.end()
})

test('a watched status fits the terminal, with its first lines', (t) => {
  const lines = Array.from({ length: 60 }, (_, i) => `${i} ${'x'.repeat(200)}`)
  const text = stripVTControlCharacters(redrawn(lines, 24, 80)).split('\n')
  t.equal(text.length, 24)
  t.match(text[0], /^0 x+…$/)
  t.ok(text.every((line) => line.length <= 80))
  t.end()
})
