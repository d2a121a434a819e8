import { createPrivateKey, type KeyObject } from 'node:crypto'
import type { Command } from 'commander'
import { SignJWT } from 'jose'
import { readText } from '../runtime/text-file.js'
import { commandOf, secondsFrom } from './flags.js'
import { Failure, print, say } from './terminal.js'

interface TokenFlags {
  readonly secretFile?: string
  readonly keyFile?: string
  readonly keyId?: string
  readonly publish: readonly string[]
  readonly subscribe: readonly string[]
  readonly databases: readonly string[]
  readonly admin: boolean
  readonly subject?: string
  readonly id?: string
  readonly issuer?: string
  readonly audience?: string
  /** Lifetime in seconds. */
  readonly expires: number
}

interface Signer {
  readonly algorithm: 'HS256' | 'RS256' | 'ES256'
  readonly key: KeyObject | Uint8Array
}

const read = async (file: string): Promise<string> => {
  try {
    return await readText(file)
  } catch (error) {
    throw new Failure(1, `the file ${file} can't be read (${(error as NodeJS.ErrnoException).code})`)
  }
}

/** Reads the first line of the file, which nodes use, too. */
const secretIn = async (file: string): Promise<Signer> => {
  const secret = (await read(file)).split('\n').find((line) => line.trim() !== '')
  if (secret === undefined) throw new Failure(1, `there is no secret in ${file}`)
  return { algorithm: 'HS256', key: Buffer.from(secret.trim()) }
}

const keyIn = async (file: string): Promise<Signer> => {
  const text = await read(file)
  try {
    const key = createPrivateKey(text)
    return { key, algorithm: key.asymmetricKeyType === 'ec' ? 'ES256' : 'RS256' }
  } catch {
    throw new Failure(1, `${file} holds no private key as PEM`)
  }
}

const signerFor = ({ secretFile, keyFile }: TokenFlags): Promise<Signer> => {
  if (secretFile !== undefined && keyFile === undefined) return secretIn(secretFile)
  if (keyFile !== undefined && secretFile === undefined) return keyIn(keyFile)
  throw new Failure(2, 'give either --secret-file or --key-file')
}

/** Prints a signed token, for trials. Production systems sign tokens in their own backend. */
const token = async (flags: TokenFlags): Promise<void> => {
  const { algorithm, key } = await signerFor(flags)
  const { publish, subscribe, databases, admin, expires, subject, issuer, audience, keyId } = flags
  const claims = {
    publish,
    subscribe,
    ...(databases.length > 0 ? { databases } : {}),
    ...(admin ? { admin } : {}),
  }
  if (publish.length + subscribe.length === 0 && !admin)
    say('carillon: this token allows nothing: add --publish, --subscribe or --admin')
  const jwt = new SignJWT(claims)
    .setProtectedHeader({ alg: algorithm, typ: 'JWT', ...(keyId === undefined ? {} : { kid: keyId }) })
    .setIssuedAt()
    .setExpirationTime(Math.floor(Date.now() / 1000) + expires)
  if (subject !== undefined) jwt.setSubject(subject)
  if (flags.id !== undefined) jwt.setJti(flags.id)
  if (issuer !== undefined) jwt.setIssuer(issuer)
  if (audience !== undefined) jwt.setAudience(audience)
  await print(await jwt.sign(key))
}

export const command = (): Command =>
  commandOf('token', [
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
    .option('--databases <pattern...>', 'databases of the token; default: all', [])
    .option('--admin', 'the token may see the state of the nodes', false)
    .option('--subject <text>', 'user of the token (sub)')
    .option('--id <text>', 'id by which the token can be revoked (jti)')
    .option('--issuer <text>', 'issuer (iss)')
    .option('--audience <text>', 'audience (aud)')
    .option('--expires <seconds>', 'lifetime of the token', secondsFrom(1, 31_536_000), 3600)
    .action(token)
