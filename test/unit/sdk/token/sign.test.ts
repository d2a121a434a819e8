// Both `signToken` functions run the same table of cases as Python's, in test/interop/python/sign-cases.test.ts.
import { test } from 'tap'
import { signToken as withWebCrypto } from '../../../../src/sdk/token/index.js'
import { signToken as withNodeCrypto } from '../../../../src/server/auth/sign-token.js'
import { checkSignCase, signTable } from '../../../support/sign-cases.js'

for (const [name, signToken] of Object.entries({ withWebCrypto, withNodeCrypto }))
  test(`${name} gives the token or the error of every shared case`, async (t) => {
    t.capture(Date, 'now', () => signTable.now * 1000)
    for (const each of signTable.cases) {
      const { claims, secret = signTable.secret, expiresIn } = each
      const result = await signToken(claims, secret, expiresIn === undefined ? {} : { expiresIn }).then(
        (token) => ({ token }),
        (error) => ({ error: error.message }),
      )
      checkSignCase(t, each, result)
    }
  })
