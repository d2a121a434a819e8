// The token buckets of the publish rate limit, and how a client is identified.
import { test } from 'tap'
import { anonymous, type Identity } from '../../../../src/server/http/access/authenticator.js'
import { addressKey, TrustedProxies } from '../../../../src/server/http/access/client-address.js'
import { PublishRate } from '../../../../src/server/http/access/publish-rate.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { isNetwork } from '../../../../src/server/runtime/address.js'

const from = (address: string, forwarded?: string) => ({
  address,
  headers: forwarded === undefined ? {} : { 'x-forwarded-for': forwarded },
})

/** A clock that the test sets. */
const rateOf = (publishRate: number, publishBurst: number, more = {}) => {
  const clock = { ms: 0 }
  const options = { ...httpDefaults, publishRate, publishBurst, ...more }
  const rate = new PublishRate(options, new TrustedProxies(options), () => clock.ms)
  const charge = (messages: number, address = '10.0.0.1', identity: Identity = anonymous): number | undefined => {
    try {
      rate.charge(messages, { identity, principal: identity.user ?? address })
      return undefined
    } catch (error) {
      return (error as { retryAfterSeconds: number }).retryAfterSeconds
    }
  }
  return { rate, clock, charge }
}

test('a client may publish its burst immediately, and then at the rate', (t) => {
  const { rate, clock, charge } = rateOf(10, 5)
  for (let n = 0; n < 5; n++) t.equal(charge(1), undefined)
  t.equal(charge(1), 1)
  t.equal(charge(1, '10.0.0.2'), undefined, 'others have buckets of their own')
  clock.ms = 99
  t.equal(charge(1), 1)
  clock.ms = 100
  t.equal(charge(1), undefined)
  t.equal(charge(1), 1, 'no more than that')
  clock.ms = 60_000
  for (let n = 0; n < 5; n++) t.equal(charge(1), undefined)
  t.equal(charge(1), 1, 'however long it was quiet')
  t.equal(
    charge(1, '10.0.0.1', { ...anonymous, isServer: true }),
    undefined,
    'servers with the token of the operator are not limited',
  )
  clock.ms = 120_000
  t.equal(charge(45), undefined, 'a full bucket admits a batch that is larger than the burst')
  t.equal(charge(1), 5, 'and paid for afterwards')
  clock.ms += 4099
  t.equal(charge(1), 1)
  clock.ms += 1
  t.equal(charge(1), undefined)
  t.equal(rate.clients, 2)
  clock.ms += 1000
  rate.expire()
  t.equal(rate.clients, 0, 'a client with a full bucket is forgotten')
  t.end()
})

test('limits the number of tracked clients', (t) => {
  const { rate, charge } = rateOf(1, 1, { maxPublishClients: 2 })
  for (const address of ['10.0.0.1', '10.0.0.2', '10.0.0.3']) t.equal(charge(1, address), undefined)
  t.equal(rate.clients, 2)
  t.equal(charge(1, '10.0.0.3'), 1)
  t.equal(charge(1, '10.0.0.1'), undefined, 'the oldest client was forgotten')
  t.end()
})

test('identifies clients by user, or by address prefix', (t) => {
  const nameFrom = (trustProxy: readonly string[], address: string, forwarded?: string, identity?: Identity) => {
    const proxies = new TrustedProxies({ trustProxy, proxyHops: 0 })
    return identity?.user ? `user ${identity.user}` : addressKey(proxies.clientOf(from(address, forwarded)))
  }
  const proxies = ['127.0.0.1', '10.0.0.0/8', 'fd00::/8']
  const rows: readonly (readonly [address: string, forwarded: string | undefined, name: string])[] = [
    ['192.0.2.1', undefined, '192.0.2.1'],
    ['::ffff:192.0.2.1', undefined, '192.0.2.1'],
    ['192.0.2.1', '203.0.113.9', '192.0.2.1'],
    ['127.0.0.1', undefined, '127.0.0.1'],
    ['127.0.0.1', '203.0.113.9', '203.0.113.9'],
    ['::ffff:127.0.0.1', '203.0.113.9', '203.0.113.9'],
    ['127.0.0.1', '198.51.100.7, 203.0.113.9', '203.0.113.9'],
    ['127.0.0.1', '198.51.100.7, 203.0.113.9, 10.1.2.3', '203.0.113.9'],
    ['127.0.0.1', '10.9.9.9', '10.9.9.9'],
    ['127.0.0.1', '203.0.113.9,', '127.0.0.1'],
    ['127.0.0.1', 'unknown', 'unknown'],
    ['2001:db8:1:2:3:4:5:6', undefined, '2001:db8:1:2'],
    ['2001:DB8:1:2::9', undefined, '2001:db8:1:2'],
    ['2001:db8::1', undefined, '2001:db8:0:0'],
    ['::1', undefined, '0:0:0:0'],
    ['fd00::1', '2001:db8:1:2::9', '2001:db8:1:2'],
  ]
  for (const [address, forwarded, name] of rows) t.equal(nameFrom(proxies, address, forwarded), name)
  const named = { ...anonymous, user: 'ann' }
  t.equal(nameFrom(proxies, '192.0.2.1', undefined, named), 'user ann')
  t.equal(nameFrom([], '127.0.0.1', '203.0.113.9'), '127.0.0.1', 'no proxy is trusted by default')
  for (const good of ['::1', '10.0.0.0/8', 'fd00::/128']) t.ok(isNetwork(good), good)
  for (const bad of ['', 'localhost', '10.0.0.0/33', '10.0.0/8', '::/129', '::/x', '1.2.3.4/8/8', '1.2.3.4/'])
    t.notOk(isNetwork(bad), bad)
  t.end()
})

test('large and bad requests cost by their size, but bad ones deepen no debt', (t) => {
  const { rate, charge } = rateOf(1, 1, { publishUnitBytes: 100 })
  rate.charge(1, { identity: anonymous, principal: 'large' }, 500)
  rate.chargeRefused({ principal: 'small and bad' }, 0)
  for (const _ of [1, 2]) rate.chargeRefused({ principal: 'large and bad' }, 300)
  rate.expire()
  t.equal(charge(1, 'large'), 5)
  t.equal(charge(1, 'small and bad'), 1)
  t.equal(charge(1, 'large and bad'), 3)
  t.end()
})

test('without a limit, bad requests are not tracked either', (t) => {
  const { rate } = rateOf(0, 1)
  rate.chargeRefused({ principal: 'ann' }, 0)
  t.equal(rate.clients, 0)
  t.end()
})

test('a refused client is told to wait for at least a second', (t) => {
  const { charge } = rateOf(1e7, 1)
  charge(1)
  t.equal(charge(1), 1)
  t.end()
})

test('a connection is paused only for its rate, and never that of a proxy', (t) => {
  const { rate } = rateOf(1, 1, { trustProxy: ['10.0.0.9'] })
  t.equal(rate.pauseMs({ limit: 'publish_rate' }, '10.0.0.1'), httpDefaults.publishPauseMs)
  t.equal(rate.pauseMs({ limit: 'publish_rate' }, '10.0.0.9'), 0)
  t.equal(rate.pauseMs({ limit: 'pipeline' }, '10.0.0.1'), 0)
  t.end()
})

test('an IPv6 prefix may extend beyond "::", and other text is not shortened', (t) => {
  t.equal(addressKey('1::3:4:5:6:7:8'), '1:0:3:4')
  t.equal(addressKey('not:an:address:at:all'), 'not:an:address:at:all')
  t.end()
})
