import { stripVTControlCharacters } from 'node:util'
import { test } from 'tap'
import { statusLines } from '../../src/cli/status.js'
import { redrawn } from '../../src/cli/terminal.js'
import { Histogram } from '../../src/core/results.js'
import type { Status } from '../../src/index.js'
import type { NodeStatus } from '../../src/node/node.js'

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
      version: '1.2.3',
      uptimeSeconds: 7200,
      publishedPerSecond: 1500,
      deliveredPerSecond: 20,
      heardMs: 0,
      unheard: [],
    },
  ],
  counters: {},
  gauges: {},
  log: { kind: 'mesh' },
  times: { publish: new Histogram().data(), delivery: new Histogram().data() },
}

test('the status lists each node with its subscribers, and what is wrong', (t) => {
  const textOf = (more: Partial<NodeStatus> = {}): string => statusLines({ ...status, ...more }, 'http://a').join('\n')
  t.match(textOf(), /^node-1 \* +ready +1\.2\.3 +2 h +3 +1,500 +20 +http:/m)
  t.match(textOf({ ready: false, unready: 'why' }), /^node-1 at http:..a is not ready: why$/m)
  t.match(textOf({ skew: 'uneven' }), /^uneven$/m)
  t.match(textOf({ refusals: [{ address: '10.0.0.2:7500', reason: 'why' }] }), /10.0.0.2:7500.*why/)
  t.match(textOf({ clockAheadSeconds: -7200 }), '7200 s behind')
  const viewOf = (names: string) => ({ minMembers: 2, view: { id: '7', members: [...names] } })
  t.match(textOf(viewOf('abcd')), /^--min-members 2 is not a majority of 4 nodes/m)
  t.notMatch(textOf(viewOf('abc')), 'majority')
  t.end()
})

test('the status says how far another node is behind', (t) => {
  const [own] = status.members as [Status['members'][number]]
  const linesWith = (more: Partial<typeof own>): readonly string[] => {
    const other = { ...own, id: 'b' as Status['id'], name: 'node-2', self: false, ready: false, catchUp: 'far behind' }
    const members = [
      { ...own, ready: false, catchUp: 'far behind' },
      { ...other, ...more },
    ]
    return statusLines({ ...status, members }, 'http://a').filter((line) => line.includes('far behind'))
  }
  t.strictSame(linesWith({ state: 'apart' }), ['node-2 is far behind'])
  t.strictSame(linesWith({ state: 'down' }), [], 'a dead node copies nothing')
  t.strictSame(linesWith({ ready: true }), [])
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
