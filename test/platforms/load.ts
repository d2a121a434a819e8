// Runs an operation while the clients of `carillon verify` publish and subscribe, and asserts that its checker finds
// nothing. The checker is told of no fault, so it excuses nothing.
import { fork } from 'node:child_process'
import { once } from 'node:events'
import type { Test } from 'tap'
import { formatVerdict } from '../../src/tools/cli/verify.js'
import type { Verdict } from '../../src/tools/verify/checker/verdict.js'
import type { VerifiedNode } from '../../src/tools/verify/context.js'
import { inTime } from '../support/until.js'

/** The options with which nodes retain every message of a test, so that the checker can demand all of them. */
export const retainAll = { 'retention-seconds': 3600, 'retention-count': 100_000 }

export interface Cluster {
  readonly targets: readonly VerifiedNode[]
  /** An API key that may publish and subscribe. */
  readonly token: string
  readonly isOnJetStream?: boolean
  /** The file with the certificate of the nodes' CA. */
  readonly ca?: string
}

/** Returns the targets for nodes at these URLs. */
export const listTargets = (urls: readonly string[]): readonly VerifiedNode[] =>
  urls.map((url) => ({ name: new URL(url).host, url }))

/** The operation must end with all nodes serving. Each of them is then asked for every message since the start. */
export const underLoad = async (t: Test, cluster: Cluster, operate: () => Promise<unknown>): Promise<void> => {
  // A process of its own, because Node.js reads NODE_EXTRA_CA_CERTS only at its start.
  const env = { NODE_EXTRA_CA_CERTS: cluster.ca, CARILLON_TEST_SEED: process.env['CARILLON_TEST_SEED'] }
  const child = fork(new URL('load-process.js', import.meta.url), [JSON.stringify(cluster)], { env })
  const exited = once(child, 'exit').then(([code]) => Promise.reject(new Error(`the load has exited with ${code}`)))
  const receive = async (what: string) => (await inTime(what, Promise.race([once(child, 'message'), exited])))[0]

  try {
    await receive('messages flow')
    await operate()
    child.send('finish')
    const verdict: Verdict = await receive('the load has a verdict')
    const { acknowledged, deliveries, gaps } = verdict.counts
    const summary = `no message is lost, repeated or reordered (${acknowledged} published, ${deliveries} delivered)`
    const found = { ok: verdict.ok, complete: verdict.complete, gaps }
    t.strictSame(found, { ok: true, complete: true, gaps: 0 }, summary, {
      report: formatVerdict(verdict).join('\n'),
    })
  } finally {
    child.kill('SIGKILL')
  }
}
