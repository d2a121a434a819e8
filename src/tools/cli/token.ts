// `carillon token`: signs a token on the command line, for trying out access control.
import type { KeyObject } from 'node:crypto'
import type { Command } from 'commander'
import { signToken, type TokenClaims } from '../../server/auth/sign-token.js'
import { defaults } from '../../server/config/options.js'
import { parsePrivateKey } from '../../server/runtime/tls.js'
import { createCommand, parseObjectFlag, readFlagFile, secondsParser } from './flags.js'
import { CommandError, print, printMessage } from './terminal.js'

interface TokenFlags
  extends Pick<TokenClaims, 'admin' | 'revoke' | 'purge' | 'occupancy' | 'patterns' | 'sender' | 'info'> {
  readonly secretFile?: string
  readonly keyFile?: string
  readonly keyId?: string
  readonly publish: readonly string[]
  readonly subscribe: readonly string[]
  readonly tenants?: readonly string[]
  readonly user?: string
  readonly id?: string
  readonly issuer?: string
  readonly audience?: string
  /** The token's lifetime in seconds. */
  readonly expires: number
}

/** Reads the secret or the private key that signs the token. */
const readSigningKey = async ({ secretFile, keyFile }: TokenFlags): Promise<string | KeyObject> => {
  const hasOneSource = Boolean(secretFile) !== Boolean(keyFile)
  if (!hasOneSource) throw new CommandError(2, 'specify either --secret-file or --key-file')
  const file = secretFile || keyFile || ''
  const text = await readFlagFile(file)
  const key = secretFile ? text.trim() && text : parsePrivateKey(text)
  if (!key) throw new CommandError(1, `${file} contains no ${secretFile ? 'secret' : 'private key in PEM format'}`)
  return key
}

/** Prints a signed token for testing. Production systems sign tokens in their own backend. */
const token = async (flags: TokenFlags): Promise<void> => {
  if (flags.admin && flags.keyFile)
    throw new CommandError(2, '--admin needs --secret-file: with public keys, use an API key that has admin')
  const key = await readSigningKey(flags)
  const { publish, subscribe, admin, revoke, purge, occupancy, patterns, info, sender, expires, keyId } = flags
  const tenants = flags.tenants?.flatMap((list) => list.split(','))
  const granted = { publish, subscribe, tenants, admin, revoke, purge, occupancy, patterns, info, sender }
  // The claims of flags that were not given are undefined, so the JSON of the token omits them.
  const claims = { ...granted, sub: flags.user, jti: flags.id, iss: flags.issuer, aud: flags.audience } as TokenClaims
  const hasPermissions = publish.length + subscribe.length > 0 || admin || revoke || occupancy
  if (!hasPermissions)
    printMessage('carillon: this token has no permissions: add --publish, --subscribe, --revoke or --admin')
  const maxLifetime = defaults.maxTokenLifetime
  if (expires > maxLifetime)
    printMessage(`carillon: nodes refuse this token unless you raise --max-token-lifetime from ${maxLifetime} seconds`)
  const signed = await signToken(claims, key, { expiresIn: expires, keyId }).catch((error) => {
    throw error instanceof TypeError ? new CommandError(2, error.message) : error
  })
  await print(signed)
}

export const command = (): Command =>
  createCommand('token', [
    `carillon token --secret-file jwt-secret --publish 'orders.*' --subscribe '*'`,
    `CARILLON_TOKEN=$(carillon token --secret-file jwt-secret --subscribe hello) carillon subscribe hello`,
    'carillon token --secret-file jwt-secret --admin --expires 300',
  ])
    .description('Sign a JWT for testing. The nodes must run with --auth jwt. In a pattern, * is a wildcard.')
    .option('--secret-file <file>', 'file with the signing secret (HS256)')
    .option('--key-file <file>', 'PEM file with the private signing key (RS256, ES256)')
    .option('--key-id <text>', 'key ID (kid)')
    .option('--publish <pattern...>', 'channels that the token may publish to', [])
    .option('--subscribe <pattern...>', 'channels that the token may subscribe to', [])
    .option('--patterns', 'allow pattern subscriptions within --subscribe')
    .option('--tenants <pattern...>', 'tenants that the token may access (default: main)')
    .option('--occupancy', 'allow seeing who is online, and which permitted channels have subscribers')
    .option('--revoke', 'allow revoking and banning users within --tenants')
    .option('--purge', 'allow purging the channels of --publish')
    .option('--admin', 'grant the admin permission')
    .option('--user <text>', 'user ID (sub)')
    .option('--sender', 'show the user ID to subscribers as the sender')
    .option('--info <json>', 'profile that other members of a room see', parseObjectFlag)
    .option('--id <text>', 'token ID, for revocation (jti)')
    .option('--issuer <text>', 'issuer (iss)')
    .option('--audience <text>', 'audience (aud)')
    .option('--expires <seconds>', 'lifetime of the token', secondsParser(1, 31_536_000), 3600)
    .action(token)
