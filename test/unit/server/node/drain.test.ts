// What a member logs about its bans and last values when it stops without a state file.
import { test } from 'tap'
import { toMessage } from '../../../../src/core/channels/revocations.js'
import { reportDiscarded } from '../../../../src/server/node/drain.js'
import type { Report } from '../../../../src/shared/report.js'
import { refound } from '../../../scenarios/histories.js'
import { purge, send } from '../../../scenarios/support/purge-cluster.js'
import type { ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

const reportsAtStop = (node: ScriptedNode): Report[] => {
  const reports: Report[] = []
  reportDiscarded({ status: () => node.status, report: (report) => reports.push(report) }, node.engine)
  return reports
}

test('a member that stops before it has restored the values of a discarded history logs those that are lost', (t) => {
  const { net, a, b, meet } = refound((a) => {
    const limits = { lifetimeMs: 600_000, leewayMs: 10_000 }
    const removal = a.engine.revocations.create({ tenant: 'main', user: 'ann', target: 'room' }, a.now.wall, limits)
    send(a, [toMessage(removal)])
    for (const channel of ['v:1', 'v:2', 'v:replaced']) send(a, [message(channel, 'old')])
    purge(a, ['u'])
  })
  send(b, [message('v:replaced', 'new')])
  net.link(a, b)
  net.until(() => a.reports.some(({ event }) => event === 'history_discarded'))
  net.until(() => a.engine.channels[0]?.lastValues.count === 1)
  t.match(reportsAtStop(a), [{ event: 'state_discarded', detail: { last_values: 2, revocations: 1 } }])

  meet()
  t.strictSame(reportsAtStop(a), [])
  t.end()
})
