// Turns the core's revocations into the errors that refuse a client. `core/channels/revocations.ts` decides which
// credentials and channels a revocation covers.
import { plainName } from '../../core/channels/names.js'
import { type Credential, computeRetryMs, type Revocation, type Revocations } from '../../core/channels/revocations.js'
import type { Identity } from '../http/access/authenticator.js'
import type { ErrorWithHeaders } from '../http/errors.js'
import { attachIdentity, insufficientScope, invalidToken } from './bearer.js'

export const createBanError = () => Object.assign(invalidToken('the user is banned'), { banned: true })

/** Returns the error for a credential that this revocation covers. `channel` is the one that the client has requested. */
export const createRevocationError = (found: Revocation, credential: Credential, channel = ''): ErrorWithHeaders => {
  if (found.kind === 'ban') return createBanError()
  const error =
    found.target === undefined
      ? invalidToken('the token was revoked')
      : insufficientScope(`the permission for ${JSON.stringify(plainName(channel))} was revoked`)
  const retryMs = computeRetryMs(found, credential)
  if (retryMs !== undefined) error.retryAfterSeconds = retryMs / 1000
  return error
}

/** Throws NodeError if a revocation keeps this client from a channel, or from any channel of a `patternName`. */
export const refuseRevokedChannel = (
  revocations: Revocations | undefined,
  identity: Identity,
  tenant: string,
  channel: string,
): void => {
  const user = identity.publisher ?? ''
  if (!revocations?.hasUser(user)) return
  const found = revocations.findForChannel(user, tenant, channel, identity, Date.now())
  if (found) throw attachIdentity(identity, createRevocationError(found, identity, channel))
}
