// A node without `--join` meets a running cluster, and its first view change fails.

import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

/** Returns when the founder holds all records for its first view with `a`. Its confirmation never arrives. */
const beginFirstViewChange = (hasClusterRecords: boolean) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  net.kill(b)
  net.until(() => a.view === 'a')
  const founder = net.add('n', { founder: true })
  if (hasClusterRecords) a.publish(message('a', 'old'))
  founder.publish(message('a', 'new'))
  net.pass(10)

  let hasSynced = false
  net.lose = (_from, _to, { type }) => {
    hasSynced ||= type === 'synced'
    return type === 'synced'
  }
  net.link(a, founder)
  net.until(() => hasSynced)
  return { net, a, founder }
}

/** Lets `a` go on without the founder. Its next proposal comes late, so the founder has time to form a view alone. */
const abandonAndMerge = ({ net, a, founder }: ReturnType<typeof beginFirstViewChange>): void => {
  net.until(() => a.reports.some(({ event }) => event === 'view_abandoned'))
  net.lose = (_from, _to, { type }) => type === 'propose'
  net.pass(5000)
  net.lose = () => false
  net.until(() => a.view === 'an' && founder.view === 'an')
}

const hasLogged = ({ reports }: ScriptedNode, name: string): boolean => reports.some(({ event }) => event === name)

export const founderJoinsAfterFailedView = scenario(
  'a node without --join causes no gap if its first view change with a running cluster fails',
  () => {
    const cluster = beginFirstViewChange(true)
    abandonAndMerge(cluster)
    const hasLoss = [cluster.a, cluster.founder].some((node) => hasLogged(node, 'memory_lost'))
    return hasLoss ? 'every subscriber gets a gap' : undefined
  },
)

export const founderWithoutCopyServes = scenario(
  'a node without --join keeps serving after its first view change has failed, if it has copied nothing',
  () => {
    const cluster = beginFirstViewChange(false)
    abandonAndMerge(cluster)
    return hasLogged(cluster.founder, 'not_ready') ? 'the node has stopped serving' : undefined
  },
)

export const founderOutlivesSilentCluster = scenario(
  'a node without --join keeps serving if the cluster falls silent during its first view change',
  () => {
    const { net, a, founder } = beginFirstViewChange(true)
    a.up = false
    net.until(() => hasLogged(founder, 'view_installed'))
    return hasLogged(founder, 'not_ready') ? 'the node has stopped serving' : undefined
  },
)
