// A node without `--join` has copied a cluster's records for its first view, and then that view change fails.

import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

export const founderJoinsAfterFailedView = scenario(
  'a node without --join causes no gap if its first view change with a running cluster fails',
  () => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
    net.kill(b)
    net.until(() => a.view === 'a')
    const founder = net.add('n', { founder: true })
    a.publish(message('a', 'old'))
    founder.publish(message('a', 'new'))
    net.pass(10)

    net.lose = (_from, _to, { type }) => type === 'synced'
    net.link(a, founder)
    net.until(() => a.reports.some(({ event }) => event === 'view_abandoned'))
    // The next proposal comes late, so the founder has time to form a view of its own.
    net.lose = (_from, _to, { type }) => type === 'propose'
    net.pass(5000)
    net.lose = () => false

    net.until(() => a.view === 'an' && founder.view === 'an')
    const hasLoss = [...a.reports, ...founder.reports].some(({ event }) => event === 'memory_lost')
    return hasLoss ? 'every subscriber gets a gap' : undefined
  },
)
