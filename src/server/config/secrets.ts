// Reads and checks the files that hold secrets: cluster secrets, API keys, token keys, revocations, certificates,
// webhook secrets and the NATS login. A node calls it at start-up and on each reload.
import type { X509Certificate } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { getErrorMessage } from '../../shared/error-message.js'
import { parseKeyFile, RemoteKeys, secretKeys } from '../auth/keys.js'
import { readRevokedTokens } from '../auth/revoked-tokens.js'
import type { KeySource, Secrets } from '../auth/secrets.js'
import type { NatsLogin } from '../cluster/transport.js'
import { normalizePem } from '../runtime/pem.js'
import { readText } from '../runtime/text-file.js'
import { certificateEnds, formatDay, parseCertificates, parsePrivateKey, type Tls } from '../runtime/tls.js'
import { parseApiKeyFile, parseApiKeyVariable } from './api-key-file.js'
import { type Options, optionNames } from './options.js'
import { explainUnreadable } from './unreadable-file.js'
import { findBrokenRule, refuse } from './validate.js'

/** Returns the text of a file. */
type ReadFile = (file: string) => Promise<string>

/**
 * True if the certificate belongs to a certificate authority. Self-signed certificates count, too, because old root
 * certificates lack the CA flag.
 */
const isAuthority = (certificate: X509Certificate): boolean => certificate.ca || certificate.checkIssued(certificate)

/**
 * Reads the files of `--tls-cert`, `--tls-key` and `--peer-ca`. Throws NodeError `bad_option` if a file is empty or has
 * the wrong content. This check is needed because Node.js accepts such files: given an empty CA file, it trusts all of
 * the system's CAs.
 */
const readTls = async ({ tlsCert, tlsKey, peerCa }: Options, read: ReadFile): Promise<Tls | undefined> => {
  if (tlsCert === '') return undefined
  const cert = normalizePem(await read(tlsCert))
  const key = normalizePem(await read(tlsKey))
  const [certificate] = parseCertificates(cert)
  if (!certificate) return refuse(tlsCert, 'holds no certificate (--tls-cert)')

  const privateKey = parsePrivateKey(key)
  if (!privateKey) return refuse(tlsKey, 'holds no private key, or one with a passphrase (--tls-key)')
  if (!certificate.checkPrivateKey(privateKey)) refuse(tlsKey, `does not belong to ${tlsCert} (--tls-key, --tls-cert)`)

  const ca = peerCa === '' ? undefined : normalizePem(await read(peerCa))
  if (ca !== undefined && !parseCertificates(ca).some(isAuthority))
    refuse(peerCa, 'holds no CA certificate (--peer-ca)')
  try {
    createSecureContext({ cert, key, ca })
  } catch (error) {
    refuse(tlsCert, `can't be used: ${getErrorMessage(error)}`)
  }
  return { cert, key, peerCa: ca }
}

type Secret = 'secret' | 'jwtSecret'

const secretCommand = (file: string): string => `make one with "openssl rand -base64 32 > ${file}"`

/** Matches a full line of the base64 that `openssl` or `base64` prints. A longer secret continues on the next line. */
const fullLine = /^(?:whsec_)?(?:[A-Za-z0-9+/]{64}|[A-Za-z0-9+/]{76})$/

/** Returns the cause and remedy if the line at this index may be the rest of the line before it. */
const describeWrapping = (lines: readonly string[], index: number): string | undefined =>
  fullLine.test(lines[index - 1] ?? '') ? `seems to continue line ${index}: write each secret on one line` : undefined

/**
 * True if the text is a certificate or key in PEM format. Such a file must not be used as a secrets file, where each
 * line is a secret: the `-----BEGIN` line would be a secret that everyone knows.
 */
const isPem = (text: string): boolean => text.trimStart().startsWith('-----BEGIN ')

/**
 * Reads secrets from a file, one per line, and checks each. If no file is given, returns the secret given directly in
 * `text`.
 */
const readLines = async (name: Secret, text: string, file: string, read: ReadFile): Promise<readonly string[]> => {
  if (isPem(text)) refuse(name, 'must not be a certificate or a key')
  if (file === '') return text === '' ? [] : [text]

  const lines = splitLines(await read(file))
  const found = lines.filter((line) => line !== '')
  if (found.length === 0) refuse(`the ${name} in ${file}`, `is missing: ${secretCommand(file)}`)
  for (const [index, line] of lines.entries()) {
    if (line === '') continue
    const location = `line ${index + 1} of ${file}`
    // Signers take the first line as it is, so a comment would be a guessable secret, or a part of the secret.
    if (/(?:^|\s)#/.test(line)) refuse(location, 'has a comment, but each line counts as a secret: remove it')
    if (isPem(line)) refuse(location, `must not be a certificate or a key: ${secretCommand(file)}`)
    const rule = findBrokenRule(name, line)
    if (rule) refuse(location, describeWrapping(lines, index) ?? `${rule}: ${secretCommand(file)}`)
  }
  return found
}

const splitLines = (text: string): readonly string[] => text.split(/\r\n?|\n/).map((line) => line.trim())

/**
 * Returns the secrets that verify tokens. Full lines of base64 may be several secrets, or one that `openssl` has
 * wrapped. The file cannot tell, so their concatenation is accepted too.
 */
const addUnwrapped = (secrets: readonly string[]): readonly string[] => {
  const mayBeWrapped = secrets.length > 1 && secrets.slice(0, -1).every((line) => fullLine.test(line))
  return mayBeWrapped ? [...secrets, secrets.join('')] : secrets
}

/** Returns the lines of the API keys. Beside a key file, the variable holds the key of a backend, and is ignored. */
export const readApiKeys = async (
  { apiKey, apiKeyFile }: Pick<Options, 'apiKey' | 'apiKeyFile'>,
  read: ReadFile,
): Promise<readonly string[]> => {
  if (apiKeyFile !== '') return parseApiKeyFile(await read(apiKeyFile), apiKeyFile)
  return apiKey === '' ? [] : [parseApiKeyVariable(apiKey)]
}

/** The timeout of a request for the token issuer's JSON Web Key Set, and the minimum time between two such requests. */
const keySetLimits = { timeoutMs: 5000, pauseMs: 30_000 }

/**
 * Returns the source of the keys that verify tokens: a key file, a JWKS URL, or shared secrets. Returns undefined
 * without `--auth jwt`.
 */
const readJwt = async (options: Options, read: ReadFile): Promise<KeySource | undefined> => {
  const { auth, jwtSecret, jwtSecretFile, jwtKeyFile, jwksUrl, jwksCacheTtl } = options
  if (auth !== 'jwt') return undefined
  if (jwtKeyFile !== '') return parseKeyFile(await read(jwtKeyFile), jwtKeyFile)
  if (jwksUrl === '') return secretKeys(addUnwrapped(await readLines('jwtSecret', jwtSecret, jwtSecretFile, read)))
  return new RemoteKeys({ ...keySetLimits, url: jwksUrl, cacheMs: jwksCacheTtl * 1000 })
}

/**
 * Reads the token, credentials and CA files for connecting to NATS, and throws if a file has the wrong content. A value
 * is '' if its file is not configured, or if the node does not use JetStream.
 */
const readNatsLogin = async (options: Options, read: ReadFile): Promise<NatsLogin> => {
  const readChecked = async (file: string, content: string, isValid: (text: string) => boolean): Promise<string> => {
    if (file === '' || options.jetstream === '') return ''
    const text = await read(file)
    return isValid(text) ? text : refuse(file, `holds no ${content}`)
  }
  const isCredentials = (text: string): boolean => /^-{3,}.*\n.+\n\s*-{3,}[\s\S]*\nSU\w{56}\n\s*-{3,}.*\n/m.test(text)
  const findSeed = (text: string): string | undefined => /^\s*(SU\w{56})\s*$/.exec(text)?.[1]
  const isLogin = (text: string): boolean => isCredentials(text) || findSeed(text) !== undefined
  const { jetstream: servers, jetstreamTokenFile, jetstreamCredentials, jetstreamTlsCa } = options
  const login = await readChecked(jetstreamCredentials, 'NATS credentials or NKey seed', isLogin)
  return {
    servers,
    token: (await readChecked(jetstreamTokenFile, 'token', (text) => text.trim() !== '')).trim(),
    credentials: findSeed(login) ?? login,
    ca: normalizePem(await readChecked(jetstreamTlsCa, 'certificate', (text) => parseCertificates(text).length > 0)),
  }
}

/** A secret of the Standard Webhooks specification: 24 to 64 bytes in base64. The prefix `whsec_` is optional. */
const webhookSecret = /^(?:whsec_)?((?:[A-Za-z0-9+/]{4}){8,21}(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?)$/

/** Reads the keys that sign webhooks, one per line of the file. Throws if a line is not a valid webhook secret. */
const readWebhookKeys = async (file: string, read: ReadFile): Promise<readonly Uint8Array[]> => {
  if (file === '') return []
  const rule = `must be 24 to 64 bytes in base64: make one with "echo whsec_$(openssl rand -base64 32) > ${file}"`
  const lines = splitLines((await read(file)).trimEnd())
  return lines.flatMap((line, index) => {
    if (line === '' && index < lines.length - 1) return []
    const base64 =
      webhookSecret.exec(line)?.[1] ?? refuse(`line ${index + 1} of ${file}`, describeWrapping(lines, index) ?? rule)
    return Buffer.from(base64, 'base64')
  })
}

/**
 * Reads and checks all secret files, each once. A worker passes a `readFile` that returns the contents that its main
 * process has read.
 */
export const readSecrets = async (options: Options, readFile: ReadFile = readText): Promise<Secrets> => {
  const { secret, secretFile, revokedTokens } = options
  const files = new Map<string, string>()
  const read = async (file: string): Promise<string> => {
    const fail = (error: unknown): never => {
      const option = optionNames.find((name) => options[name] === file)
      throw explainUnreadable(error, file, option)
    }
    const text = files.get(file) ?? (await readFile(file).catch(fail))
    files.set(file, text)
    return text
  }
  const secrets = await readLines('secret', secret, secretFile, read)
  return {
    secrets: secrets.map((each) => Buffer.from(each)),
    apiKeys: await readApiKeys(options, read),
    jwt: await readJwt(options, read),
    revoked: revokedTokens === '' ? undefined : readRevokedTokens(await read(revokedTokens), revokedTokens),
    tls: await readTls(options, read),
    natsLogin: await readNatsLogin(options, read),
    webhookKeys: await readWebhookKeys(options.webhookSecretFile, read),
    files,
  }
}

/**
 * Reads the secret files again for a reload. Rejects if a valid certificate would be replaced by an expired one, or if
 * the keys that verify tokens cannot be fetched from a new `--jwks-url`.
 */
export const rereadSecrets = async (options: Options, before: Secrets): Promise<Secrets> => {
  const { localSecret } = before
  const secrets = { ...(await readSecrets(options)), ...(localSecret && { localSecret }) }
  const { tls, jwt } = secrets
  const oldEnds = before.tls ? certificateEnds(before.tls) : []
  const newEnds = tls ? certificateEnds(tls) : []
  for (const [i, { option, endMs }] of newEnds.entries()) {
    const isExpired = endMs < Date.now()
    const endsSooner = endMs < (oldEnds[i]?.endMs ?? 0)
    if (isExpired && endsSooner) refuse(`the new certificate of ${option}`, `expired on ${formatDay(endMs)}`)
  }

  if (!(jwt instanceof RemoteKeys)) return secrets
  const old = before.jwt instanceof RemoteKeys ? before.jwt : undefined
  jwt.adopt(old?.known)
  // If the JWKS URL is new, fetch its keys now. A failure then aborts the reload, instead of replacing working keys
  // with none. `known` holds the keys that were fetched so far, if any.
  const hadWorkingKeys = !old || old.known
  if (!jwt.known && hadWorkingKeys) await jwt.fetch()
  return secrets
}
