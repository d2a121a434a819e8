import type { Report } from '../core/protocol.js'
import type { Authenticator } from '../http/access/authenticator.js'
import { TrytondAuthenticator, trytondOf } from '../protocols/tryton/authenticator.js'
import { ApiKeyAuthenticator } from './api-keys.js'
import { AuditLog } from './audit-log.js'
import { AuditedAuthenticator } from './audited.js'
import type { Secrets } from './secrets.js'
import { TokenAuthenticator } from './token-authenticator.js'

/** Fixed limits of access control. Times are in seconds. */
export const authDefaults = {
  /** Time limit for an answer of trytond. */
  authTimeout: 5,
  /** Simultaneous session checks at trytond. One client or database uses at most half. */
  maxSessionChecks: 256,
  /** Lifetime of a ticket, which replaces a token in a URL. */
  ticketTimeout: 30,
  auditLog: '',
  logBufferBytes: 2 ** 20,
}

export type AuthLimits = Readonly<typeof authDefaults>

/** The options for access control. `src/config` documents them. Times are in seconds. */
export interface AuthOptions extends AuthLimits {
  readonly auth: string
  readonly authCache: number
  readonly jwtCookie: string
  readonly jwtIssuer: string
  readonly jwtAudience: string
  readonly jwtLeeway: number
}

/** Returns the access control that the options ask for. Undefined if everyone may publish and read. */
export const createAuthenticator = (
  options: AuthOptions,
  secrets: Secrets,
  report: (report: Report) => void,
): Authenticator | undefined => {
  const { jwt, tls, tokens } = secrets
  const url = trytondOf(options.auth)
  const users =
    url === undefined
      ? jwt && new TokenAuthenticator(options, jwt, secrets, report)
      : new TrytondAuthenticator(url, options, tls !== undefined, report)
  if (!users) return undefined
  const { auditLog, logBufferBytes } = options
  if (auditLog === '') return new ApiKeyAuthenticator(tokens, users)
  return new AuditedAuthenticator(tokens, users, new AuditLog(auditLog, logBufferBytes, report))
}
