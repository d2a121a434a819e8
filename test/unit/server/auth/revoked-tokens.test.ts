import { test } from 'tap'
import { readRevokedTokens } from '../../../../src/server/auth/revoked-tokens.js'

const time = '2026-12-18T10:00:00Z'

test('a rule may have a comment, tabs, and a value in quotes', (t) => {
  const cases = [
    ['jti abc # lost laptop', { jti: 'abc' }],
    ['sub bob\t# fired before Christmas', { sub: 'bob' }],
    [`sub\tbob\tbefore ${time} # new password`, { sub: 'bob', iat: 1 }],
    [`before ${time} #`, { iat: 1 }],
    ['sub auth0|jürgen+1@example.org', { sub: 'auth0|jürgen+1@example.org' }],
    ['sub "bob"', { sub: 'bob' }],
    ['sub "John \\"J\\" Doe # before" # left', { sub: 'John "J" Doe # before' }],
    ['# old line ends\rsub bob', { sub: 'bob' }],
  ] as const
  for (const [line, claims] of cases) {
    const revoked = readRevokedTokens(line, 'revoked')
    t.ok(revoked.has({ iat: 1, ...claims }), line)
    t.notOk(revoked.has({ sub: 'ann', jti: '1', iat: Date.parse(time) / 1000 }))
  }
  t.end()
})

test('a malformed line that would revoke nothing is refused', (t) => {
  const values = ['bob#fired', 'bob #1234', 'bob // fired', 'ann bob', 'ann,bob', 'bob;', "'bob'", '“bob”', 'bob\u200b']
  const others = ['user-*', '""', '"bob', '"\\x"', '# bob', `bob befor ${time}`, `bob ${time}`, 'bob before']
  for (const line of [...[...values, ...others].map((value) => `sub ${value}`), `jti abc before ${time}`])
    t.throws(() => readRevokedTokens(`# rules\n${line}`, 'revoked'), { message: /^line 2 of revoked .*quotes/ }, line)
  t.throws(() => readRevokedTokens('sub api-key:shop', 'revoked'), { message: /remove the key from --api-key-file/ })
  t.end()
})

test('the latest of several revocation times applies, in any order', (t) => {
  const iat = Date.parse(time) / 1000
  for (const start of ['before', 'sub bob before']) {
    const lines = [`${start} ${time}`, `${start} 2020-01-01T00:00Z`]
    for (const order of [lines, lines.toReversed()]) {
      const revoked = readRevokedTokens(order.join('\n'), 'revoked')
      t.equal(revoked.has({ sub: 'bob', iat: iat - 1 }), true)
      t.equal(revoked.has({ sub: 'bob', iat }), false)
    }
  }
  t.end()
})

test('an empty file and a time without a zone are refused', (t) => {
  t.throws(() => readRevokedTokens('\n', 'revoked'), /is empty/)
  t.throws(() => readRevokedTokens('before 2026-12-18T10:00:00', 'revoked'), /line 1/)
  t.end()
})
