import { stripVTControlCharacters } from 'node:util'
import { test } from 'tap'
import { Histogram } from '../../../../src/core/results.js'
import type { Status } from '../../../../src/core/status.js'
import type { NodeStatus } from '../../../../src/server/node/node.js'
import { formatStatus } from '../../../../src/tools/cli/status.js'
import { formatRedraw } from '../../../../src/tools/cli/terminal.js'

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
      in_view: true,
      lag: 0,
      subscribers: 3,
      version: '1.2.3',
      uptime_seconds: 7200,
      published_per_second: 1500,
      delivered_per_second: 20,
      heard_ms: 0,
      unheard: [],
    },
  ],
  counters: {},
  gauges: {},
  log: { kind: 'mesh' },
  times: { publish: new Histogram().data(), delivery: new Histogram().data() },
}

test('the status lists each node with its subscribers, and what is wrong', (t) => {
  const textOf = (more: Partial<NodeStatus> = {}): string => formatStatus({ ...status, ...more }, 'http://a').join('\n')
  t.match(textOf(), /^node-1 \* +ready +1\.2\.3 +2 h +3 +1,500 +20 +http:/m)
  t.match(textOf({ ready: false, unready: 'why' }), /^node-1 at http:..a is not ready: why$/m)
  t.match(textOf({ skew: 'uneven' }), /^uneven$/m)
  t.match(textOf({ refusals: [{ address: '10.0.0.2:7500', reason: 'why' }] }), /10.0.0.2:7500.*why/)
  t.match(textOf({ clock_ahead_seconds: -7200 }), '7200 s behind')
  const unreached = [{ address: 'b:7500 (10.0.0.2)', reason: 'why' }]
  t.equal(textOf({ unreached, refusals: [{ address: 'b:7500', reason: 'why' }] }).match(/b:7500/g)?.length, 1)
  t.end()
})

test('the status says how far another node is behind', (t) => {
  const [own] = status.members as [Status['members'][number]]
  const linesWith = (more: Partial<typeof own>): readonly string[] => {
    const other = { ...own, id: 'b' as Status['id'], name: 'node-2', self: false, ready: false, catch_up: 'far behind' }
    const members = [
      { ...own, ready: false, catch_up: 'far behind' },
      { ...other, ...more },
    ]
    return formatStatus({ ...status, members }, 'http://a').filter((line) => line.includes('far behind'))
  }
  t.strictSame(linesWith({ state: 'partitioned' }), ['node-2 is far behind'])
  t.strictSame(linesWith({ state: 'down' }), [], 'a dead node copies nothing')
  t.strictSame(linesWith({ ready: true }), [])
  t.end()
})

test('a watched status fits the terminal, with its first lines', (t) => {
  const lines = Array.from({ length: 60 }, (_, i) => `${i} ${'x'.repeat(200)}`)
  const text = stripVTControlCharacters(formatRedraw(lines, 24, 80)).split('\n')
  t.equal(text.length, 24)
  t.match(text[0], /^0 x+…$/)
  t.ok(text.every((line) => line.length <= 80))
  t.end()
})

const [own] = status.members as [Status['members'][number]]
const other = { ...own, id: 'b' as Status['id'], name: 'node-2', self: false }

/** Returns the lines that are not empty, with a bar between the cells of tables. */
const show = (more: object): string[] =>
  formatStatus({ ...status, ...more }, 'http://a').flatMap(
    (line) => stripVTControlCharacters(line).replace(/ {2,}/g, '|') || [],
  )

const figures = '1.2.3|2 h|3|1,500|20|http://127.0.0.1:2'

test('a healthy node shows no warning and no empty table', (t) => {
  t.strictSame(show({}), [
    'node-1 at http://a is ready: 1 node',
    'NAME|STATE|VERSION|UPTIME|SUBSCRIBERS|MSG IN/S|MSG OUT/S|URL',
    `node-1 *|ready|${figures}`,
  ])
  t.end()
})

test('each state of a member has its own label, and only a running member has figures', (t) => {
  const rows = [
    [{ state: 'partitioned' }, `partitioned|${figures}`],
    [{ state: 'partitioned', ready: false }, `joining|${figures}`],
    [{ ready: false }, `not ready|${figures}`],
    // The responding node is catching up, so the members are not in its view.
    [{ in_view: false }, `ready|${figures}`],
    [{ state: 'down', heard_ms: 5000 }, `down for 5 s|${own.url}`],
    [{ state: 'left' }, `left|${own.url}`],
    [{ uptime_seconds: 0 }, `ready|${figures.replace('2 h', '1 s')}`],
  ] as const
  for (const [more, row] of rows) t.equal(show({ members: [{ ...other, ...more }] }).at(-1), `node-2|${row}`)
  t.end()
})

test('an observer names its source, and is listed once', (t) => {
  const observers = [own, { ...other, name: 'observer-2', ready: false }]
  t.strictSame(show({ observer: { source: 'node-2' }, members: [own, other], observers }), [
    'node-1 at http://a is ready: observer following node-2',
    'NAME|STATE|VERSION|UPTIME|SUBSCRIBERS|MSG IN/S|MSG OUT/S|URL',
    `node-1 *|observer|${figures}`,
    `node-2|ready|${figures}`,
    'OBSERVER|STATE|VERSION|UPTIME|SUBSCRIBERS|MSG IN/S|MSG OUT/S|URL',
    `observer-2|not ready|${figures}`,
  ])
  t.equal(
    show({ observer: { source: '' }, members: [{ ...own, ready: false }] }).at(-1),
    `node-1 *|not ready|${figures}`,
  )
  t.end()
})

test('workers, streams and the databases of Tryton have a table each', (t) => {
  const workers = [{ name: 'w', ready: false, pid: 9, connections: 1000, delivered: 2 }]
  t.equal(show({ workers }).at(-1), 'w|joining|9|1,000|2')
  const feed = { database: 'erp', state: 'listening', heard: 1, waiting: 2, dropped: 3, losses: 4, last_loss: 'reset' }
  t.equal(show({ feeds: [feed] }).at(-1), 'erp|listening|1|2|3|4 (reset)')
  const streams = [{ tenant: 'main', stream: 'S', state: 'lost', committed: 1, lag: 2, messages: 3, replicas: 5 }]
  t.strictSame(show({ log: { kind: 'jetstream', state: 'away', reason: 'why', streams } }).slice(3), [
    'JetStream: disconnected (why)',
    'TENANT|STREAM|STATE|COMMITTED|LAG|MESSAGES|REPLICAS',
    'main|S|lost|1|2|3|5',
  ])
  t.end()
})
