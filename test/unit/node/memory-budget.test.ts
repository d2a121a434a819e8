// How the limit for one address follows when a small heap lowers the limit on all connections.
import { test } from 'tap'
import { limitsFor } from '../../../src/config/limits.js'
import { defaults } from '../../../src/config/options.js'
import { fitToMemory } from '../../../src/node/memory-budget.js'

const fit = (maxConnectionsPerAddress: number) => {
  const limits = limitsFor({ ...defaults, maxConnections: 100_000, maxConnectionsPerAddress })
  return fitToMemory(limits, { heapBytes: 2 ** 27, totalBytes: 2 ** 29 }).limits.http
}

test('a small connection limit per address is unchanged, and a large one shrinks with the total limit', (t) => {
  t.equal(fit(100).maxConnectionsPerAddress, 100)
  const { maxConnectionsPerAddress, maxConnections } = fit(100_000)
  t.equal(maxConnectionsPerAddress, maxConnections)
  t.end()
})
