// A whole day in virtual time, with the default options.
import { test } from 'tap'
import { coreDefaults } from '../../src/core/options.js'
import { awayForADay } from '../scenarios/support/aged-cluster.js'

test('a subscriber that was away through 23 hourly rolling restarts gets its notifications', (t) => {
  const { retentionMs, maxObserverLagMs } = coreDefaults
  t.equal(awayForADay(3_600_000, { retentionMs, maxObserverLagMs, channelRetention: ['user:*=100:24h'] }), undefined)
  t.end()
})
