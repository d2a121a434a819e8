// What a token route does, as a model for languages without a library.
import { signToken } from 'carillon/token'
import { findMemberships } from '@/members'

export async function issueTokens(user: string, channels: string[], secret: string) {
  const iat = Date.now() / 1000 // Before the query, so that a removal during it covers these tokens.
  const sign = (claims: object) =>
    signToken({ ...claims, sub: user, sender: true, iat, exp: Math.floor(iat) + 600 }, secret)
  const ids = channels.flatMap((name) => /\bdoc:([\w-]+)/.exec(name)?.[1] ?? [])
  const memberships = await findMemberships(user, ids)
  const grants = memberships.map(({ id }) =>
    sign({
      grant: true,
      subscribe: [`doc:${id}`, `doc:${id}:*`, `presence:doc:${id}`],
      publish: [`doc:${id}:typing`, `presence:doc:${id}`],
    }),
  )
  return { token: await sign({ subscribe: [`user:${user}`] }), grants: await Promise.all(grants) }
}
