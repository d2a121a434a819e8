import { test } from 'tap'
import type { NodeRuntime } from '../../../../src/node/node.js'
import { agreed, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { ofAStream, pollAt, publishTo } from '../../../unit/backend/conformance/live.js'
import { conforms } from '../../../unit/backend/conformance/suite.js'
import { retentionCount } from '../../../unit/backend/conformance/world.js'

const count = 3

test('a mesh, live', async (t) => {
  const options = { retentionCount, suspectTimeout: 1, limits: { core: { heartbeatMs: 100 } } }
  const nodes = [...(await startNodes(t, count, options))]
  const nodeOf = (place: number) => nodes[place] as NodeRuntime
  const restart = async (place: number): Promise<void> => {
    const { name } = nodeOf(place)
    await nodeOf(place).close()
    const join = [nodeOf((place + 1) % count).address]
    nodes[place] = await startNode(t, { ...options, name, secret, join })
    await agreed(nodes)
  }
  await conforms(t, {
    nodes: count,
    keepsHistory: false,
    publish: (place, ...wanted) => publishTo(nodeOf(place), ...wanted),
    poll: (place, ...wanted) => pollAt(nodeOf(place), ...wanted),
    restart,
    lose: () => restart(0),
    foreign: { cursor: ofAStream(), reason: 'log_replaced' },
  })
})
