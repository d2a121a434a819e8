import tap, { type Test, test } from 'tap'
import { compare } from '../../support/compare.js'
import { suspectFlags } from '../../support/limits.js'
import { until } from '../../support/until.js'
import type { PythonScript } from '../tryton/python-script.js'
import { clients, startScript, startSite } from './python.js'

/** The events that a subscriber has printed: the lines between `subscribed` and its cursor. */
const eventsOf = ({ lines }: PythonScript): unknown[] => lines.slice(1, -1)

const failuresAt = ({ stderr }: PythonScript, url: string): number =>
  stderr.split('\n').filter((line) => line.includes(`${url} failed: no response in time`)).length

const checkDelivery = async (t: Test, CLIENT: string): Promise<void> => {
  const { cluster, env } = await startSite(t, suspectFlags)
  const [first, second, third] = cluster.nodes
  if (!first || !second || !third) throw new Error('three nodes are needed')
  const start = (args: readonly string[], urls = cluster.urls): PythonScript =>
    startScript(t, 'delivery.py', args, { ...env, CLIENT, SERVERS: urls.join(',') })

  // Each subscriber starts at another node.
  const subscribers = cluster.urls.map((_, i, urls) =>
    start(['subscribe', 'now'], [...urls.slice(i), ...urls.slice(0, i)]),
  )
  const stopsEarly = start(['subscribe', 'now', '25'])
  await Promise.all([...subscribers, stopsEarly].map((each) => each.says(1)))
  const publisher = start(['publish'])
  let total = 0
  /** Publishes 100 messages, and causes the fault among them. */
  const publish = async (fault: () => unknown): Promise<void> => {
    publisher.tell(Array.from({ length: 100 }, (_, i) => total + i))
    await publisher.says(total + 10)
    await fault()
    publisher.tell(Array.from({ length: 20 }, (_, i) => total + 100 + i))
    total += 120
    await publisher.says(total)
    await Promise.all(subscribers.map((each) => each.says(1 + total)))
  }

  await publish(() => first.kill())
  first.start()
  await cluster.joined()
  await publish(() => second.pause())
  await until('the token function of each subscriber has failed', () =>
    subscribers.every(({ stderr }) => stderr.includes('the token endpoint is down')),
  )
  await publish(() => {})

  const ids = publisher.lines
  t.equal(new Set(ids).size, total)
  for (const [i, subscriber] of subscribers.entries()) {
    t.equal(await subscriber.end(), 0, 'close() in another thread ends the loop')
    t.strictSame(eventsOf(subscriber), ids, `subscriber ${i + 1} has every message`)
    compare(t, failuresAt(subscriber, second.url), '<=', 1, 'it waited for the paused node at most once')
  }
  t.equal(failuresAt(publisher, second.url), 1, 'the publisher waited for the paused node once')
  t.equal(await publisher.end(), 0)

  await stopsEarly.end()
  const { cursor } = stopsEarly.lines.at(-1) as { cursor: string }
  const resumed = start(['subscribe', cursor, `${total - 25}`], [third.url])
  await resumed.says(total - 25 + 2)
  t.strictSame(
    [...eventsOf(stopsEarly), ...eventsOf(resumed)],
    ids,
    'a new process resumes from a cursor at another node',
  )
}

tap.jobs = 2

for (const client of clients)
  test(`${client}: each message comes once and in order while nodes fail and tokens expire`, (t) =>
    checkDelivery(t, client))
