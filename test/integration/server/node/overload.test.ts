// What the operator and the other nodes learn of an overloaded node.

import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { shedding } from '../../../../src/server/http/errors.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { advanceClocks } from '../../../support/clock.js'
import { ask } from '../../../support/request.js'
import { agreed, joinList, secret, startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const limits = { monitor: { checkMs: 10, episodeMs: 30_000 } }

test('an episode of overload is logged once, shown as a warning, and stops the balancers of all nodes', async (t) => {
  const node = await startNode(t, { name: 'a', secret, limits })
  const other = await startNode(t, { name: 'b', secret, limits, join: joinList(node) })
  await agreed([node, other])
  const mayMove = (wanted: boolean) => [node, other].every(({ monitor }) => monitor.mayMove === wanted)
  const weightAt = (each: NodeRuntime) => each.status().members.find(({ name }) => name === 'a')?.weight
  await until('both balance', () => mayMove(true) && weightAt(other) === 1)
  const reports = t.capture(node, 'report')
  const episodes = (): number => reports.calls.filter(({ args }) => args[0]?.event === 'overloaded').length
  const shed = setInterval(
    () => node.http.server.context.counters.recordRefusal(shedding, { address: '', tenant: '' }),
    5,
  )
  t.teardown(() => clearInterval(shed))
  await until('nobody is moved', () => mayMove(false))
  t.equal(weightAt(other), 0, 'clients prefer other nodes')
  t.match(String(node.status().warnings), 'it is overloaded')
  t.equal((await ask(node.url, 'GET', '/readyz?balance')).status, 200)
  const { text } = await ask(node.url, 'GET', '/metrics')
  t.match(text, /^carillon_requests_shed_total [1-9]/m)
  t.match(text, /^carillon_queue_delay_seconds \d/m)
  clearInterval(shed)
  t.equal(episodes(), 1)
  // The monitor must have counted the last refusal before the time passes.
  await sleep(2 * limits.monitor.checkMs)
  advanceClocks(limits.monitor.episodeMs)
  await until('the episode ends', () => mayMove(true) && node.status().warnings === undefined)
  node.http.server.context.counters.recordRefusal(shedding, { address: '', tenant: '' })
  await until('the next is logged', () => episodes() === 2)
})
