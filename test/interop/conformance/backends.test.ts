// Runs each row of `backend-features.ts` once on each backend.
import tap from 'tap'
import { mesh } from '../../support/backends.js'
import { startJetStreamBackends } from '../jetstream/backends.js'
import { backendFeatures } from './backend-features.js'

const backends = [mesh, ...(await startJetStreamBackends(tap))]

for (const [feature, check] of Object.entries(backendFeatures))
  tap.test(feature, (t) => {
    t.jobs = backends.length
    for (const backend of backends) t.test(`on ${backend.name}`, (t) => check(t, backend))
    t.end()
  })
