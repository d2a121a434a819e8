// The process that load.ts starts. It sends `running` once messages flow, and the verdict after it has received
// `finish`.
import { type RunProgress, verify } from '../../src/tools/verify/run.js'
import type { Cluster } from './load.js'

/** An operation starts after this many deliveries, so that there is a history to lose. */
const deliveriesBefore = 50

const { targets, token, isOnJetStream = false }: Cluster = JSON.parse(process.argv[2] ?? '')
const finish = new AbortController()
process.once('message', () => finish.abort())
process.once('disconnect', () => process.exit(1))

let isRunning = false
const onProgress = ({ delivered }: RunProgress): void => {
  if (isRunning || delivered < deliveriesBefore) return
  isRunning = true
  process.send?.('running')
}

const verdict = await verify({
  nodes: { targets, areOwn: true },
  tenant: 'main',
  token,
  isOnJetStream,
  seed: process.env['CARILLON_TEST_SEED'] ?? '1',
  // The platform's own processes need most of the CPU time.
  rate: 15,
  publishers: 3,
  subscribers: 4,
  channels: 4,
  faults: [],
  durationMs: 3_600_000,
  signal: new AbortController().signal,
  finish: finish.signal,
  onProgress,
})
process.send?.(verdict)
