// Runs the contract of the log on a mesh of three nodes.
import { test } from 'tap'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { agreed, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { checkLog } from '../../../unit/server/cluster/log-contract/contract.js'
import { ofAStream, pollAt, publishTo } from '../../../unit/server/cluster/log-contract/live.js'
import { retentionCount } from '../../../unit/server/cluster/log-contract/world.js'

const count = 3

test('the mesh meets the contract of the log', async (t) => {
  const options = { retentionCount, limits: { core: { heartbeatMs: 100 } } }
  const nodes = [...(await startNodes(t, count, options))]
  const nodeOf = (place: number) => nodes[place] as NodeRuntime
  const restart = async (place: number): Promise<void> => {
    const { name } = nodeOf(place)
    await nodeOf(place).close()
    const join = [nodeOf((place + 1) % count).address]
    nodes[place] = await startNode(t, { ...options, name, secret, join })
    await agreed(nodes)
  }
  await checkLog(t, {
    nodes: count,
    keepsHistory: false,
    publish: (place, ...wanted) => publishTo(nodeOf(place), ...wanted),
    poll: (place, ...wanted) => pollAt(nodeOf(place), ...wanted),
    restart,
    lose: () => restart(0),
    foreign: { cursor: ofAStream(), reason: 'log_replaced' },
  })
})
