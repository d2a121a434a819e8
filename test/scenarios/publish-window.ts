// Scenarios in which one user keeps many batches in flight.
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

export const batchSize = 10

/** Three nodes whose window holds two batches. */
export const startCluster = (options = {}): { net: ScriptedNetwork; node: ScriptedNode } => {
  const net = new ScriptedNetwork()
  const [node] = net.start(['a', 'b', 'c'], { minPublishWindow: 2 * batchSize, ...options }) as [ScriptedNode]
  return { net, node }
}

/** Publishes batches whose texts are consecutive numbers, and returns the keys of their outcomes. */
export const publishBatches = (node: ScriptedNode, count: number, principal = 'heavy'): object[] =>
  Array.from({ length: count }, (_, batch) => {
    const messages = Array.from({ length: batchSize }, (_, i) => message('a', batch * batchSize + i))
    return node.publish(messages, { principal })
  })

export const lightUserOvertakes = scenario("a publish waits behind only two of another user's 32 batches", () => {
  const { net, node } = startCluster()
  const batches = publishBatches(node, 32)
  node.publish(message('a', 'light'), { principal: 'light' })
  net.until(() => batches.every((batch) => node.outcomes.has(batch)))
  const ahead = node.texts().indexOf('light') / batchSize
  return ahead === 2 ? undefined : `${ahead} batches were ahead of it`
})

export const waitingPublishesKeepOrder = scenario("a user's publish does not overtake those that wait", () => {
  const { net, node } = startCluster()
  const [first = {}] = publishBatches(node, 8)
  // The next publish arrives in the moment in which the window has room again.
  let last: object = {}
  const settle = node.outcomes.set.bind(node.outcomes)
  node.outcomes.set = (key, outcome) => {
    if (key === first) last = node.publish(message('a', 'last'), { principal: 'heavy' })
    return settle(key, outcome)
  }
  net.until(() => node.outcomes.has(last))
  const expected = [...Array.from({ length: 8 * batchSize }, (_, i) => i), 'last']
  return `${node.texts()}` === `${expected}` ? undefined : `the order is ${node.texts()}`
})

export const windowFillsSlowLinks = scenario('a lone publisher fills links with a long round trip', () => {
  const { net, node } = startCluster()
  net.delay = () => 50
  const startMs = net.now.ms
  const batches = publishBatches(node, 64)
  net.until(() => batches.every((batch) => node.outcomes.has(batch)))
  const roundTrips = (net.now.ms - startMs) / 100
  return roundTrips < 12 ? undefined : `64 batches took ${roundTrips} round trips`
})
