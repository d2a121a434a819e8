// Scenarios in which a node on JetStream falls silent, and the others must say for how long it may still serve users.
import { describeCluster, findServingMs } from '../../src/core/coverage.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from './support/jetstream-cluster.js'
import { scenario } from './support/scenario.js'

const options = { hasUsers: true }

/** Returns for how long a survey that only `witness` has confirmed would assume that the node `lost` serves. */
const findAssumedMs = (witness: JetStreamNode): number => {
  const status = witness.engine.status(witness.now)
  const report = describeCluster(status, status)
  return findServingMs([report], [report]).get('lost') ?? 0
}

export const silentNodeIsOutwaited = scenario('a silent node stops counting soon after it has stopped serving', () => {
  const site = new ScriptedJetStreamCluster()
  const [witness, lost] = [site.start('witness', options), site.start('lost', options)]
  site.pass(2900)
  lost.cut()
  for (let ms = 0; ms < 17_000; ms += 100) {
    site.pass(100)
    if (lost.engine.serves && findAssumedMs(witness) === 0) return `it still serves after ${ms} ms`
  }
  return findAssumedMs(witness) === 0 ? undefined : 'it still counts after 17 s'
})

export const ownOutageIsNoSilence = scenario("a node's own outage does not count as the silence of others", () => {
  const site = new ScriptedJetStreamCluster()
  const [witness, lost] = [site.start('witness', options), site.start('lost', options)]
  site.pass(2000)
  witness.cut()
  site.pass(30_000)
  if (findAssumedMs(witness) === 0) return 'a node that is cut off vouches for another'
  lost.cut()
  witness.heal()
  site.pass(100)
  return lost.engine.serves && findAssumedMs(witness) === 0 ? 'a node that still serves does not count' : undefined
})
