// One node under floods, bad input and costly requests at the same time, beside normal clients.
import { test } from 'tap'
import { compare } from '../support/compare.js'
import { attackNode, bytesInUse, type Plan } from './attacked-node.js'

/** Limits that the attackers reach, and the refusals that they must get. */
const counted = ['limit_publish_rate', 'limit_channels', 'http_refused', 'http_cut', 'streams_slow'] as const
const attempted = [
  ...['flood 429', 'socket flood 429', 'slowloris 408', 'bad inputs', 'polls abandoned'],
  ...['polls of many channels', 'streams with requests behind them', 'common deadlines'],
]

test('attackers do not disturb other clients, and leave nothing in memory', async (t) => {
  const plan: Plan = {
    stretches: 2,
    quietSeconds: 2,
    attackSeconds: 12,
    isEnough: (counts, { counters }) =>
      attempted.every((what) => counts[what]) && counted.every((name) => counters[name]),
    polls: 10_000,
    isAlone: false,
  }
  const { stretches, faults, status, log } = await attackNode(t, plan)
  t.same(faults, { lost: 0, repeated: 0, reordered: 0, evicted: 0, errors: [] })
  for (const { counts, attacked } of stretches) {
    t.comment(JSON.stringify(counts))
    compare(t, attacked.delivered.length, '>', 100, 'there was something to miss')
    t.same(
      Object.keys(counts).filter((what) => what.startsWith('wrong response')),
      [],
    )
    for (const what of attempted) t.ok(Number(counts[what]) > 0, what)
  }
  for (const name of counted) t.ok(Number(status.counters[name]) > 0, name)
  const { subscribers, streams, publishing, unacknowledged_bytes: unstable } = status.gauges
  t.same({ subscribers, streams, publishing, unstable }, { subscribers: 0, streams: 0, publishing: 0, unstable: 0 })
  t.equal(status.counters.http_connections, 0)
  const [before, after] = stretches.map(({ memory }) => bytesInUse(memory))
  t.ok(Number(after) <= 1.1 * Number(before), `${after} bytes are in use, and ${before} were after the first attack`)
  t.notMatch(log, /http_internal_error|invariant_broken|response_failed/)
  compare(t, log.split('\n').length, '<', 300, 'repeated warnings are throttled')
})
