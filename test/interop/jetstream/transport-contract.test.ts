// Runs the contract of the transports on JetStream.
import tap, { test } from 'tap'
import { checkTransports } from '../../integration/server/protocols/transport-contract/contract.js'
import { startJetStreamBackends } from './backends.js'

const backends = await startJetStreamBackends(tap)
tap.jobs = backends.length
for (const backend of backends)
  test(`every transport meets its contract on ${backend.name}`, (t) => checkTransports(t, backend))
