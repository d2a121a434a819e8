// `signToken` of `carillon/token`. test/interop/docs/serverless.test.ts runs it in an edge runtime.
import { jwtVerify } from 'jose'
import { test } from 'tap'
import { signToken as signInNode } from '../../../../src/index.js'
import { signToken } from '../../../../src/sdk/token/index.js'
import { stopWallClock } from '../../../support/clock.js'

const secret = `${'ß'.repeat(32)} \nan old secret\n`
const claims = { sub: 'zoë', subscribe: ['???>>>~~~'] }
const rsa = { name: 'RSASSA-PKCS1-v1_5', modulusLength: 2048, publicExponent: Uint8Array.of(1, 0, 1), hash: 'SHA-256' }

const generate = (algorithm: typeof rsa | { name: string; namedCurve: string }) =>
  crypto.subtle.generateKey(algorithm, false, ['sign', 'verify'])

test('a secret gives the same token as in Node.js', async (t) => {
  stopWallClock(t)
  for (const options of [{}, { keyId: '7', expiresIn: 1.5 }])
    t.equal(await signToken(claims, secret, options), await signInNode(claims, secret, options))
})

test('a private key signs with its algorithm', async (t) => {
  for (const [alg, algorithm] of Object.entries({ RS256: rsa, ES256: { name: 'ECDSA', namedCurve: 'P-256' } })) {
    const { privateKey, publicKey } = await generate(algorithm)
    t.match(await jwtVerify(await signToken(claims, privateKey), publicKey), {
      payload: claims,
      protectedHeader: { alg },
    })
  }
})

test('wrong arguments are explained', async (t) => {
  const { privateKey } = await generate({ name: 'ECDSA', namedCurve: 'P-384' })
  for (const key of [privateKey, undefined as never]) await t.rejects(signToken(claims, key), /the key must be/)
  await t.rejects(signToken(claims, ''), /the secret is empty/)
  await t.rejects(signToken(claims, '-----BEGIN PRIVATE KEY-----'), /importKey/)
  await t.rejects(signToken({ exp: '1h' }, secret), /must be an integer/)
})
