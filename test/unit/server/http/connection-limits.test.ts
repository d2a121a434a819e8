import { test } from 'tap'
import { TrustedProxies } from '../../../../src/server/http/access/client-address.js'
import { Connections } from '../../../../src/server/http/connections/connection.js'
import { Counters } from '../../../../src/server/http/counters.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { WorkQueue } from '../../../../src/server/runtime/work-queue.js'
import { compare } from '../../../support/compare.js'

test('an IPv6 client counts by its first 64 bits, and a trusted proxy has no limit of its own', (t) => {
  const options = { ...httpDefaults, maxConnections: 6, maxConnectionsPerAddress: 2, trustProxy: ['10.0.0.0/8'] }
  const limits = new Connections(
    options,
    new Counters(0, () => {}),
    new WorkQueue(options),
    new TrustedProxies(options),
  )
  t.equal(limits.admit('2001:db8:1:2::1'), undefined)
  t.equal(limits.admit('2001:db8:1:2:ffff::2'), undefined)
  t.equal(limits.admit('2001:db8:1:2::3'), 'connections_per_address')
  t.equal(limits.admit('2001:db8:1:3::3'), undefined, 'another customer')
  for (let i = 0; i < 3; i++) t.equal(limits.admit('10.0.0.1'), undefined)
  t.equal(limits.admit('10.0.0.1'), 'connections')
  limits.release('2001:db8:1:2::1')
  t.equal(limits.admit('2001:db8:1:2::4'), undefined)
  t.end()
})

test('one address can take no more than a quarter of all connections', (t) => {
  compare(t, httpDefaults.maxConnectionsPerAddress, '<=', httpDefaults.maxConnections / 4)
  t.end()
})
