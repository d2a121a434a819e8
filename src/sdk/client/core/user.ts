// The rule that a client stays one user. All tabs of a browser share their cookies, so a token function returns the
// tokens of whoever has signed in last. With those, a page would publish in that user's name, and show that user's data.

import { decodeClaims } from './claims.js'

/** Returns the `sub` claims of a token and of its grants. A token that is no JSON Web Token names no user. */
export const listUsers = (token: string, grants: readonly string[] = []): readonly string[] =>
  [token, ...grants].flatMap((each) => decodeClaims(each).sub?.toString() ?? [])

/** Returns the message of the error `other_user` if any of `users` is not the client's `own` user. */
export const describeOtherUser = (own: string | undefined, users: readonly string[]): string | undefined => {
  const other = users.find((user) => user !== own)
  if (own === undefined || other === undefined) return undefined
  return `the token is for "${other}", but the client is for "${own}": use a client for each user`
}
