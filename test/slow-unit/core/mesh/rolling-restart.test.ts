// Rolling restarts on a network with jitter, on which transfers often break before they have sent their floors.

import { test } from 'tap'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { fileOf, journalOf } from '../../../scenarios/state-file.js'
import { logUniform } from '../../../support/log-uniform.js'
import { MemoryDisk } from '../../../support/memory-disk.js'
import { ScriptedNetwork } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

const options = { quorum: 2, trackUsers: true, channelRetention: ['user:*=1000:24h', 'metric:*=newest:30d'] }

/** Restarts three nodes in turn. Returns true if each then resumes a cursor from before the restarts without a gap. */
const resumes = (seed: number): boolean => {
  const [prng, net] = [new Prng(`${seed}`), new ScriptedNetwork()]
  const nodes = net.start(['a', 'b', 'c'], options)
  const arrivals = new Map<string, number>()
  net.delay = (from, to) => {
    const link = from.id + to.id
    const arrivalMs = Math.max(arrivals.get(link) ?? 0, net.ms + Math.floor(logUniform(prng, 1, 150)))
    arrivals.set(link, arrivalMs)
    return arrivalMs - net.ms
  }
  const publishUntil = (isDone: () => boolean) =>
    net.until(() => {
      const node = prng.pick(nodes)
      if (prng.chance(0.02) && node.up && node.engine.ready)
        node.publish(message(prng.pick(['user:ann', 'metric:1']), net.ms))
      return isDone()
    })
  const publishFor = (ms: number, startMs = net.ms) => publishUntil(() => net.ms > startMs + ms)
  publishFor(1500)
  const cursor = nodes[0]?.deliveries.get(nodes[0].poll('now', ['user:ann']))?.cursor ?? ''
  for (const [i, old] of nodes.entries()) {
    net.step(old, { type: 'leave' })
    publishUntil(() => old.engine.hasLeft)
    const file = fileOf(old)
    net.kill(old)
    publishFor(prng.between(0, 900))
    const node = net.add(old.name, { ...options, founder: false })
    if (file) journalOf(node, new MemoryDisk()).load(file)
    nodes[i] = node
    for (const other of nodes) {
      net.link(node, other)
      publishFor(prng.between(0, 20))
    }
    publishUntil(() => node.engine.ready)
    publishFor(500)
  }
  const deliveries = nodes.map((node) => node.deliveries.get(node.poll({ cursor }, ['user:ann'])))
  return deliveries.every((delivery) => delivery && !delivery.gap)
}

test('a subscriber that is offline during a rolling restart gets no gap', (t) => {
  for (let seed = 1; seed <= 40; seed++) t.ok(resumes(seed), `seed ${seed}`)
  t.end()
})
