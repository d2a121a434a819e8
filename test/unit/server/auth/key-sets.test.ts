// When a key set is fetched, and who is told about it. The tests replace `fetch` and the clock.
import { type Test, test } from 'tap'
import { parseKeyFile, RemoteKeys } from '../../../../src/server/auth/keys.js'
import { ec } from '../../../support/auth-server.js'
import { stopClock } from '../../../support/clock.js'

const url = 'https://issuer.invalid/keys'
const jwk = ec().publicKey.export({ format: 'jwk' })
const writeSet = (...ids: readonly string[]): string => JSON.stringify({ keys: ids.map((kid) => ({ ...jwk, kid })) })

const createSource = (t: Test, cacheMs = 600_000) => {
  const issuer = { text: writeSet('1'), requests: 0 }
  t.capture(globalThis, 'fetch', () => {
    issuer.requests++
    return Promise.resolve(new Response(issuer.text))
  })
  const source = new RemoteKeys({ url, timeoutMs: 600_000, cacheMs, pauseMs: 30_000 })
  t.teardown(() => source.close())
  const count = async (kid?: string, alg = 'ES256') => (await source.keysFor({ alg, kid })).length
  return { issuer, source, count, clock: stopClock(t) }
}

test('the pause between requests is a second until there are keys, and then pauseMs', async (t) => {
  const { issuer, count, clock } = createSource(t)
  issuer.text = 'out of order'
  await t.rejects(count('1'), /fails/)
  issuer.text = writeSet('1')
  clock.ms += 1000
  t.equal(await count('1'), 1)
  issuer.text = writeSet('1', '2')
  clock.ms += 29_999
  await t.rejects(count('2'), { code: 'auth_unavailable' })
  clock.ms += 1
  t.equal(await count('2'), 1)
})

test('during the pause, a token waits for a running refresh, and a removed key is refused', async (t) => {
  const { issuer, source, count } = createSource(t)
  await source.fetch()
  issuer.text = writeSet('2')
  void source.fetch()
  t.equal(await count('2'), 1)
  t.equal(await count('1'), 0)
  t.equal(await count('2', 'RS256'), 0)
})

test('only a newer set of the same URL is adopted, and only other keys count as a change', (t) => {
  const { source } = createSource(t)
  const told: string[] = []
  source.onNewKeySet = () => told.push('known')
  source.watch(() => told.push('changed'), t.fail)
  const adopt = (atMs: number, kid: string, from = url): string[] => {
    source.adopt({ url: from, text: writeSet(kid), atMs })
    return told.splice(0)
  }
  t.strictSame(adopt(1, '1'), ['known'])
  t.strictSame(adopt(2, '1'), ['known'])
  t.strictSame(adopt(2, '2'), [])
  t.strictSame(adopt(3, '2', 'https://other.invalid'), [])
  t.strictSame(adopt(3, '2'), ['changed', 'known'])
  t.end()
})

test('a set from before a reload is refreshed immediately, and a failure is reported only once', async (t) => {
  const { issuer, source, count } = createSource(t)
  const failures: string[] = []
  source.adopt({ url, text: issuer.text, atMs: 1 })
  issuer.text = 'out of order'
  source.watch(t.fail, (why) => failures.push(why))
  t.equal(issuer.requests, 1)
  await t.rejects(count('2'), { code: 'auth_unavailable' })
  t.equal(failures.length, 1)
})

for (const cacheMs of [0, 60_000])
  test(`with cacheMs ${cacheMs}, refreshes are at least a second apart, and end with the source`, (t) => {
    const { source } = createSource(t, cacheMs)
    const started = t.capture(globalThis, 'setInterval', setInterval)
    const stopped = t.capture(globalThis, 'clearInterval', clearInterval)
    source.watch(t.fail, t.fail)
    t.equal(started()[0]?.args[1], Math.max(1000, cacheMs))
    source.close()
    t.equal(stopped().length, 1)
    t.end()
  })

test('a key file without keys is refused, and a malformed key is ignored', (t) => {
  t.throws(() => parseKeyFile('a secret', 'keys'), /neither PEM nor/)
  t.throws(() => parseKeyFile(writeSet(), 'keys'), /no public signing key/)
  const malformed = JSON.stringify({ keys: [{ ...jwk, key_ops: 'do not verify' }] })
  t.throws(() => parseKeyFile(malformed, 'keys'), /no public signing key/)
  t.end()
})
