// A slow endpoint keeps up with a busy cluster. Each channel retains only five seconds of its messages, so an endpoint
// that fell behind would get a gap.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { compare } from '../support/compare.js'
import { startMessageEndpoint } from '../support/message-webhooks.js'
import { ProcessCluster } from '../support/node-processes.js'

const [rate, channels, seconds] = [10_000, 1000, 60]

test('an endpoint that takes 10 ms keeps up with 10,000 messages a second on 1,000 channels', async (t) => {
  const endpoint = await startMessageEndpoint(t)
  const cluster = await ProcessCluster.launch(3, [...endpoint.flags, '--retention-count', '50'])
  t.teardown(() => cluster.stop())
  const bus = connect({ servers: cluster.urls })
  t.teardown(() => bus.close())
  await bus.publish('inbox:0', { n: 0 })
  await endpoint.receives(0)

  let [sent, posted, largestLag] = [0, 0, 0]
  const faults: unknown[] = []
  endpoint.respond = async (body) => {
    const delay = sleep(10)
    endpoint.bodies.length = 0
    largestLag = Math.max(largestLag, sent - posted)
    for (const { message, reason } of JSON.parse(body).events) {
      posted++
      if (message?.n !== posted && faults.length < 5) faults.push(reason ?? message.n)
    }
    await delay
    return 200
  }
  const text = 'x'.repeat(180)
  for (const startMs = performance.now(); sent < rate * seconds; await sleep(5)) {
    const due = Math.min(seconds, (performance.now() - startMs) / 1000) * rate
    while (sent < due) {
      sent++
      void bus.publish(`inbox:${sent % channels}`, { n: sent, text })
    }
  }
  const lagAtEnd = sent - posted
  while (posted < sent && faults.length === 0) await sleep(50)
  t.strictSame(faults, [])
  compare(t, lagAtEnd, '<', 5 * rate, `${lagAtEnd} messages behind at the end, and at most ${largestLag}`)
})
