import { test } from 'tap'
import { TrustedProxies } from '../../src/http/access/client-address.js'
import { ConnectionLimits } from '../../src/http/connection-limits.js'
import { httpDefaults } from '../../src/http/limits.js'

test('an IPv6 client counts by its first 64 bits, and a trusted proxy has no limit of its own', (t) => {
  const options = { ...httpDefaults, connectionsMax: 6, connectionsPerAddressMax: 2, trustedProxies: ['10.0.0.0/8'] }
  const limits = new ConnectionLimits(options, new TrustedProxies(options))
  t.equal(limits.take('2001:db8:1:2::1'), undefined)
  t.equal(limits.take('2001:db8:1:2:ffff::2'), undefined)
  t.equal(limits.take('2001:db8:1:2::3'), 'connections_per_address')
  t.equal(limits.take('2001:db8:1:3::3'), undefined, 'another customer')
  for (let i = 0; i < 3; i++) t.equal(limits.take('10.0.0.1'), undefined)
  t.equal(limits.take('10.0.0.1'), 'connections')
  limits.give('2001:db8:1:2::1')
  t.equal(limits.take('2001:db8:1:2::4'), undefined)
  t.end()
})

test('one address can take no more than a quarter of all connections', (t) => {
  t.ok(httpDefaults.connectionsPerAddressMax <= httpDefaults.connectionsMax / 4)
  t.end()
})
