import { createHash } from 'node:crypto'
import { readApiKey } from '../auth/api-keys.js'
import { fileKeys, RemoteKeys, secretKeys } from '../auth/keys.js'
import { readRevokedTokens } from '../auth/revoked-tokens.js'
import type { KeySource, Secrets } from '../auth/secrets.js'
import { BusError } from '../core/errors.js'
import { readText } from '../runtime/text-file.js'
import { brokenRule, type Options } from './options.js'
import { type ReadFile, readTls } from './tls-files.js'

type Secret = 'secret' | 'token' | 'jwtSecret'

const refuse = (name: Secret, file: string, rule: string): never => {
  const advice = `make one with "openssl rand -base64 32 > ${file}"`
  throw new BusError('bad_option', `the ${name} in ${file} ${rule}: ${advice}`)
}

const keyOf = (line: string): string => line.split(/\s/, 1)[0] ?? ''

const checkApiKey = (line: string, place: string): void => {
  const rule = brokenRule('token', keyOf(line))
  if (rule) throw new BusError('bad_option', `${place}: the key ${rule}`)
  try {
    readApiKey(line)
  } catch (error) {
    throw error instanceof BusError ? new BusError(error.code, `${place} ${error.message}`) : error
  }
}

/** Only the first line of a key would count, so a later line could not limit it. */
const refuseRepeatedKeys = (lines: readonly string[], file: string): void => {
  const numbers = new Map<string, number>()
  for (const [i, key] of lines.map(keyOf).entries()) {
    const first = numbers.get(key)
    if (first !== undefined)
      throw new BusError('bad_option', `line ${i + 1} of ${file} repeats the key of line ${first}: keep one of them`)
    if (key !== '') numbers.set(key, i + 1)
  }
}

/** True for a certificate or a key. Their first line is no secret: it is the same in every such file. */
const isPem = (text: string): boolean => text.trimStart().startsWith('-----BEGIN ')

/** Reads secrets from a file, one per line, and checks each. Without a file, returns the option's own text. */
const readLines = async (name: Secret, text: string, file: string, read: ReadFile): Promise<readonly string[]> => {
  if (isPem(text)) throw new BusError('bad_option', `${name} must not be a certificate or a key`)
  if (name === 'token' && text !== '') checkApiKey(text, 'token')
  if (file === '') return text === '' ? [] : [text]
  const lines = (await read(file)).split('\n').map((line) => line.trim())
  const found = lines.filter((line) => line !== '')
  if (found.length === 0) refuse(name, file, 'is missing')
  // A long comment would count as a secret that others can guess. A comment after a secret would change it.
  if (found.some((line) => /(?:^|\s)#/.test(line)))
    throw new BusError(
      'bad_option',
      `${file} has a comment, but each line counts as a secret: no line may begin with #, or have # after a space`,
    )
  if (found.some(isPem)) refuse(name, file, 'must not be a certificate or a key')
  for (const each of found) {
    const rule = brokenRule(name, each)
    if (rule) refuse(name, file, rule)
    if (name === 'token') checkApiKey(each, `line ${lines.indexOf(each) + 1} of ${file}`)
  }
  if (name === 'token') refuseRepeatedKeys(lines, file)
  return found
}

const readJwt = async (options: Options, read: ReadFile): Promise<KeySource | undefined> => {
  const { auth, jwtSecret, jwtSecretFile, jwtKeyFile, jwksUrl, jwksCache, jwksPause, authTimeout } = options
  if (auth !== 'jwt') return undefined
  if (jwtKeyFile !== '') return fileKeys(await read(jwtKeyFile), jwtKeyFile)
  if (jwksUrl === '') return secretKeys(await readLines('jwtSecret', jwtSecret, jwtSecretFile, read))
  const [timeoutMs, cacheMs, pauseMs] = [authTimeout * 1000, jwksCache * 1000, jwksPause * 1000]
  return new RemoteKeys({ url: jwksUrl, timeoutMs, cacheMs, pauseMs })
}

export const readSecrets = async (options: Options): Promise<Secrets> => {
  const { secret, secretFile, token, tokenFile, revokedTokens } = options
  const files = new Map<string, string>()
  const read = async (file: string): Promise<string> => {
    const text = await readText(file)
    files.set(file, createHash('sha256').update(text).digest('base64url'))
    return text
  }
  const secrets = await readLines('secret', secret, secretFile, read)
  const tokens = await readLines('token', token, tokenFile, read)
  return {
    secrets: secrets.map((each) => Buffer.from(each)),
    tokens,
    jwt: await readJwt(options, read),
    revoked: revokedTokens === '' ? undefined : readRevokedTokens(await read(revokedTokens), revokedTokens),
    tls: await readTls(options, read),
    files,
  }
}
