import { decodeJwt } from 'jose'
import { test } from 'tap'
import { TokenPermissions } from '../../../../src/server/auth/permissions.js'
import { Tickets } from '../../../../src/server/auth/tickets.js'

test('a ticket names the user of its token, if there is one', (t) => {
  const tickets = new Tickets([Buffer.from('s'.repeat(32))], { ticketTimeout: 30, jwtLeeway: 0 })
  const source = { iat: 0, alg: 'HS256', key: 'k', jti: 'j' }
  const expires = Math.floor(Date.now() / 1000) + 60
  for (const claims of [{ publish: ['a'], sub: 'alice', sender: true }, { publish: ['a'] }]) {
    const { ticket } = tickets.issue(new TokenPermissions(claims, { expires, untilMs: 0, source }), Date.now())
    const read = tickets.read(ticket)
    t.equal(read.user, claims.sub)
    t.equal(read.isSender, claims.sender === true)
    t.strictSame(read.source, source, 'so that it can be revoked')
  }
  t.end()
})

test('a ticket is valid for its expires_in, even if it is issued at the end of a second', (t) => {
  const tickets = new Tickets([], { ticketTimeout: 1, jwtLeeway: 0 })
  const permissions = new TokenPermissions(
    {},
    { expires: 2000, untilMs: 0, source: { iat: 0, alg: 'HS256', key: 'k' } },
  )
  for (const nowMs of [1_000_000, 1_000_999, 1_999_500]) {
    const { ticket, expires_in } = tickets.issue(permissions, nowMs)
    const { exp = 0 } = decodeJwt(ticket)
    t.ok(exp >= nowMs / 1000 + expires_in && exp <= 2000, `issued at ${nowMs} ms`)
  }
  t.end()
})

test('a ticket lasts for ticketTimeout, but not beyond its token', (t) => {
  const tickets = new Tickets([], { ticketTimeout: 29.5, jwtLeeway: 0 })
  const permissions = new TokenPermissions(
    {},
    { expires: 2000, untilMs: 0, source: { iat: 0, alg: 'HS256', key: 'k' } },
  )
  const issued = [1000, 1990, 2003].map((seconds) => tickets.issue(permissions, 1000 * seconds))
  t.strictSame(
    issued.map(({ expires_in }) => expires_in),
    [29.5, 10, 0],
  )
  t.strictSame(
    issued.map(({ ticket }) => decodeJwt(ticket).exp),
    [1030, 2000, 2000],
  )
  t.end()
})
