import type { Run } from './part.js'
import { SimulatedCluster } from './simulated-cluster.js'
import { Solo } from './solo.js'

/** Amounts that must not change the cost of a publish. */
export type Load = {
  readonly nodes: number
  readonly channels: number
  readonly retained: number
  /** Waiting subscribers on other channels, one on each. */
  readonly subscribers: number
}

/** Varies one amount at a time. */
export const loadsFor = (nodes: number, retainedMax: number): readonly Load[] => {
  const usual: Load = { nodes, channels: 1000, retained: 10_000, subscribers: 0 }
  const powers = [1e3, 1e4, 1e5, 1e6].filter((retained) => retained <= retainedMax)
  return [
    ...[10, 1000, 100_000].map((channels) => ({ ...usual, channels, retained: 100_000 })),
    ...powers.map((retained) => ({ ...usual, retained })),
    ...[0, 10_000].map((subscribers) => ({ ...usual, subscribers })),
  ]
}

const perMs = 16

/** Publishes to the channels in turn. Their rings are full. */
export const prepare = ({ nodes, channels, retained, subscribers }: Load): Run => {
  const names = Array.from({ length: channels }, (_, i) => `channel-${i}`)
  const options = { retentionCount: retained / channels, retentionBytes: 2 ** 34, unacknowledgedBytes: 2 ** 30 }
  let turn = 0
  const next = (): string => names[turn++ % channels] ?? ''
  if (nodes === 1) {
    const solo = new Solo(options)
    const publish: Run = (times) => {
      for (let i = 0; i < times; i++) solo.publish(next())
    }
    publish(retained)
    for (let i = 0; i < subscribers; i++) solo.poll([`other-${i}`])
    return publish
  }
  const cluster = new SimulatedCluster(nodes, options)
  const publish: Run = (times) => {
    for (let left = times; left > 0; left -= perMs) cluster.pass(Array.from({ length: Math.min(left, perMs) }, next))
  }
  publish(retained)
  for (let i = 0; i < subscribers; i++) cluster.poll(`other-${i}`)
  return publish
}
