// How the address of a client is read from X-Forwarded-For.
import { test } from 'tap'
import { addressKey, TrustedProxies } from '../../../../src/server/http/access/client-address.js'

/** The client of a request that comes from `address` with these entries in X-Forwarded-For. */
const clientOf = (proxies: TrustedProxies, forwarded: string | undefined, address = '10.0.0.1'): string =>
  proxies.clientOf({ headers: forwarded === undefined ? {} : { 'x-forwarded-for': forwarded }, address })

const named = new TrustedProxies({ trustProxy: ['10.0.0.0/8', 'fd00::/8'], proxyHops: 0 })
const counted = (proxyHops: number) => new TrustedProxies({ trustProxy: [], proxyHops })

/** Entries as proxies write them, with the address that each means. */
const spellings: readonly (readonly [entry: string, address: string])[] = [
  ['203.0.113.2', '203.0.113.2'],
  ['203.0.113.2:4001', '203.0.113.2'],
  [' 203.0.113.2:4001 ', '203.0.113.2'],
  ['"203.0.113.2:4001"', '203.0.113.2'],
  ['::ffff:203.0.113.2', '203.0.113.2'],
  ['::FFFF:203.0.113.2', '203.0.113.2'],
  ['::ffff:cb00:7102', '203.0.113.2'],
  ['0:0:0:0:0:ffff:203.0.113.2', '203.0.113.2'],
  ['[::ffff:203.0.113.2]:4001', '203.0.113.2'],
  ['2001:db8::1', '2001:db8::1'],
  ['2001:0DB8:0:0:0:0:0:1', '2001:db8::1'],
  ['[2001:db8::1]', '2001:db8::1'],
  ['[2001:db8::1]:4001', '2001:db8::1'],
  ['"[2001:db8::1]:4001"', '2001:db8::1'],
  ['fe80::1%eth0', 'fe80::1'],
  ['[fe80::1%eth0]:80', 'fe80::1'],
]

test('an address is the same client however a proxy writes it', (t) => {
  for (const [entry, address] of spellings) {
    t.equal(clientOf(named, entry), address, entry)
    t.equal(clientOf(counted(1), entry), address, entry)
    t.equal(clientOf(named, undefined, entry), address, `${entry} as the address of the socket`)
    for (const proxy of ['10.9.9.9:55', '[fd00::9]:55', '::ffff:10.9.9.9']) {
      t.equal(clientOf(named, `${entry}, ${proxy}`, '::ffff:10.0.0.1'), address, `${entry} before ${proxy}`)
    }
  }
  t.end()
})

test('entries from before the trusted proxies do not count', (t) => {
  const rows: readonly (readonly [proxies: TrustedProxies, forwarded: string | undefined, address: string])[] = [
    [named, '6.6.6.6, 203.0.113.2', '203.0.113.2'],
    [named, '6.6.6.6, 203.0.113.2, 10.0.0.2', '203.0.113.2'],
    [counted(0), '203.0.113.2', '10.0.0.1'],
    [counted(1), undefined, '10.0.0.1'],
    [counted(1), '', '10.0.0.1'],
    [counted(1), '6.6.6.6, 203.0.113.2', '203.0.113.2'],
    [counted(2), '6.6.6.6, 203.0.113.2, 10.0.0.2', '203.0.113.2'],
    [counted(3), '203.0.113.2, 10.0.0.2', '203.0.113.2'],
  ]
  for (const [proxies, forwarded, address] of rows) t.equal(clientOf(proxies, forwarded), address, String(forwarded))
  t.equal(clientOf(named, '203.0.113.2', '192.0.2.1'), '192.0.2.1', 'the sender is not a proxy')
  t.end()
})

test('a proxy may be named in any spelling', (t) => {
  for (const network of ['::ffff:10.0.0.1', '2001:0DB8::1']) {
    const proxies = new TrustedProxies({ trustProxy: [network], proxyHops: 0 })
    t.ok(proxies.has(network.includes('10.') ? '10.0.0.1' : '2001:db8::1'), network)
  }
  t.end()
})

test('addresses of one IPv6 network are one client of the rate limit', (t) => {
  for (const entry of ['2001:db8:1:2::9', '[2001:db8:1:2::7]:4001', '[2001:db8:1:2:3::]', '"[2001:DB8:1:2::1]:1"']) {
    t.equal(addressKey(clientOf(named, entry)), '2001:db8:1:2', entry)
  }
  t.end()
})
