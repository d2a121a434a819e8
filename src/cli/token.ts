// `carillon token`: signs a token on the command line, for trying out access control.
import type { KeyObject } from 'node:crypto'
import type { Command } from 'commander'
import { signToken } from '../auth/sign-token.js'
import { privateKeyIn } from '../runtime/tls.js'
import { createCommand, objectFrom, readGivenFile, secondsFrom } from './flags.js'
import { CommandError, print, say } from './terminal.js'

interface TokenFlags {
  readonly secretFile?: string
  readonly keyFile?: string
  readonly keyId?: string
  readonly publish: readonly string[]
  readonly subscribe: readonly string[]
  readonly tenants?: readonly string[]
  readonly admin: boolean
  readonly patterns?: true
  readonly sender?: true
  readonly info?: object
  readonly user?: string
  readonly id?: string
  readonly issuer?: string
  readonly audience?: string
  /** Lifetime in seconds. */
  readonly expires: number
}

const secretIn = async (file: string): Promise<string> => {
  const text = await readGivenFile(file)
  if (text.trim() === '') throw new CommandError(1, `there is no secret in ${file}`)
  return text
}

const keyIn = async (file: string): Promise<KeyObject> => {
  const key = privateKeyIn(await readGivenFile(file))
  if (!key) throw new CommandError(1, `${file} holds no private key as PEM`)
  return key
}

const keyFor = ({ secretFile, keyFile }: TokenFlags): Promise<string | KeyObject> => {
  if (secretFile !== undefined && keyFile === undefined) return secretIn(secretFile)
  if (keyFile !== undefined && secretFile === undefined) return keyIn(keyFile)
  throw new CommandError(2, 'give either --secret-file or --key-file')
}

/** Prints a signed token, for trials. Production systems sign tokens in their own backend. */
const token = async (flags: TokenFlags): Promise<void> => {
  const key = await keyFor(flags)
  const { publish, subscribe, tenants, admin, patterns, info, expires, user, issuer, audience, keyId } = flags
  const claims = {
    publish,
    subscribe,
    ...(tenants && { tenants: tenants.flatMap((list) => list.split(',')) }),
    ...(admin ? { admin } : {}),
    ...(user === undefined ? {} : { sub: user }),
    ...(patterns && { patterns }),
    ...(info && { info }),
    ...(flags.sender && { sender: true }),
    jti: flags.id,
    iss: issuer,
    aud: audience,
  }
  if (publish.length + subscribe.length === 0 && !admin)
    say('carillon: this token allows nothing: add --publish, --subscribe or --admin')
  await print(await signToken(claims, key, { expiresIn: expires, keyId }))
}

export const command = (): Command =>
  createCommand('token', [
    `carillon token --secret-file jwt-secret --publish 'orders.*' --subscribe '*'`,
    `CARILLON_TOKEN=$(carillon token --secret-file jwt-secret --subscribe hello) carillon subscribe hello`,
    'carillon token --key-file private.pem --admin --expires 300',
  ])
    .description('Sign a token for nodes with --auth jwt, to try them. In a pattern, * matches any characters.')
    .option('--secret-file <file>', 'file with the secret that signs the token (HS256)')
    .option('--key-file <file>', 'file with the private key (PEM) that signs the token (RS256, ES256)')
    .option('--key-id <text>', 'id of that key (kid)')
    .option('--publish <pattern...>', 'channels that the token may publish to', [])
    .option('--subscribe <pattern...>', 'channels that the token may subscribe to', [])
    .option('--patterns', 'the token may subscribe to patterns that --subscribe covers')
    .option('--tenants <pattern...>', 'tenants of the token; default: main')
    .option('--admin', 'the token may see the state of the nodes', false)
    .option('--user <text>', 'user of the token (sub)')
    .option('--sender', 'subscribers see the user as the sender of its messages')
    .option('--info <json>', 'what others see of the user in a room', objectFrom)
    .option('--id <text>', 'id by which the token can be revoked (jti)')
    .option('--issuer <text>', 'issuer (iss)')
    .option('--audience <text>', 'audience (aud)')
    .option('--expires <seconds>', 'lifetime of the token', secondsFrom(1, 31_536_000), 3600)
    .action(token)
