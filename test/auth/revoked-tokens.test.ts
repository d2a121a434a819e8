import { test } from 'tap'
import { readRevokedTokens } from '../../src/auth/revoked-tokens.js'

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
    t.ok(revoked.has(claims), line)
    t.notOk(revoked.has({ sub: 'ann', jti: '1', iat: Date.parse(time) / 1000 }))
  }
  t.end()
})

test('a line that would revoke nothing by mistake is refused', (t) => {
  const values = ['bob#fired', 'bob #1234', 'bob // fired', 'ann bob', 'ann,bob', 'bob;', "'bob'", '“bob”', 'bob\u200b']
  const others = ['user-*', '""', '"bob', '"\\x"', '# bob', `bob befor ${time}`, `bob ${time}`, 'bob before']
  for (const line of [...[...values, ...others].map((value) => `sub ${value}`), `jti abc before ${time}`])
    t.throws(() => readRevokedTokens(`# rules\n${line}`, 'revoked'), { message: /^line 2 of revoked .*quotes/ }, line)
  t.throws(() => readRevokedTokens('sub api-key:shop', 'revoked'), { message: /remove the key from --token-file/ })
  t.end()
})
