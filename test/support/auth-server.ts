import { generateKeyPairSync, type KeyObject } from 'node:crypto'
import { SignJWT } from 'jose'
import { secretKeys } from '../../src/server/auth/keys.js'
import type { KeySource } from '../../src/server/auth/secrets.js'
import { authDefaults } from '../../src/server/config/limits.js'
import { defaults, type Options } from '../../src/server/config/options.js'
import type { HttpOptions } from '../../src/server/http/limits.js'
import { createAuthenticator } from '../../src/server/node/node.js'
import type { Report } from '../../src/shared/report.js'
import { TestServer } from './test-server.js'

export const secret = 's'.repeat(32)

export interface Claims {
  readonly [name: string]: unknown
}

interface Signing {
  readonly key?: KeyObject | Uint8Array
  readonly alg?: string
  readonly kid?: string
  /** Seconds from now; undefined for an hour, null for no expiry. */
  readonly expires?: number | null
}

/** A valid token, unless an option says otherwise. */
export const mint = (claims: Claims, { key, alg = 'HS256', kid, expires = 3600 }: Signing = {}): Promise<string> => {
  const jwt = new SignJWT({ iat: Math.floor(Date.now() / 1000), ...claims }).setProtectedHeader({
    alg,
    ...(kid === undefined ? {} : { kid }),
  })
  if (expires !== null) jwt.setExpirationTime(Math.floor(Date.now() / 1000) + expires)
  return jwt.sign(key ?? Buffer.from(secret))
}

export const bearer = (token: string): string => `Authorization: Bearer ${token}`

export const rsa = (): { readonly publicKey: KeyObject; readonly privateKey: KeyObject } =>
  generateKeyPairSync('rsa', { modulusLength: 2048 })

export const ec = (namedCurve = 'P-256'): { readonly publicKey: KeyObject; readonly privateKey: KeyObject } =>
  generateKeyPairSync('ec', { namedCurve })

export const pemOf = (key: KeyObject): string => key.export({ type: 'spki', format: 'pem' }).toString()

interface Given {
  readonly keys?: KeySource
  readonly options?: Partial<Options>
  readonly http?: Partial<HttpOptions>
  readonly tokens?: readonly string[]
}

export interface AuthServer {
  readonly server: TestServer
  readonly reports: Report[]
}

/** A server whose authenticator demands tokens. */
export const startAuthServer = async (
  t: Parameters<typeof TestServer.set>[0],
  given: Given = {},
): Promise<AuthServer> => {
  const reports: Report[] = []
  const { keys: jwt = secretKeys([secret]), tokens = [] } = given
  const options = { ...defaults, ...authDefaults, auth: 'jwt', jwtLeeway: 0, ...given.options }
  const secrets = [Buffer.from('a secret of peers')]
  const guard = createAuthenticator(options, { secrets, apiKeys: tokens, jwt }, (report) => reports.push(report))
  return { server: await TestServer.set(t, given.http ?? {}, guard), reports }
}
