import { createHash, createPublicKey, KeyObject, type webcrypto } from 'node:crypto'
import {
  type CryptoKey,
  createLocalJWKSet,
  createRemoteJWKSet,
  errors,
  type JSONWebKeySet,
  type JWTHeaderParameters,
  jwksCache,
} from 'jose'
import { BusError } from '../core/errors.js'
import { messageOf } from '../runtime/error-message.js'
import type { Key, KeySource } from './secrets.js'

export const asymmetric = ['RS256', 'ES256']
const rsaBitsMin = 2048

export const secretKeys = (secrets: readonly string[]): KeySource => {
  const keys = secrets.map((secret) => Buffer.from(secret))
  return { algorithms: ['HS256'], keysFor: async () => keys }
}

const fingerprints = new WeakMap<Key, string>()

/** Names a key without revealing it. Equal keys have equal names, also after a reload and on other nodes. */
export const fingerprintOf = (key: Key): string => {
  const known = fingerprints.get(key)
  if (known !== undefined) return known
  const publicKey =
    key instanceof Uint8Array || key instanceof KeyObject ? key : KeyObject.from(key as webcrypto.CryptoKey)
  const bytes = publicKey instanceof KeyObject ? publicKey.export({ type: 'spki', format: 'der' }) : publicKey
  const name = createHash('sha256').update('carillon-key\0').update(bytes).digest('base64url').slice(0, 22)
  fingerprints.set(key, name)
  return name
}

type KeySet = (header: JWTHeaderParameters) => Promise<CryptoKey>

/** Returns all keys that match the header. Without a `kid` there may be several. */
export const matchingKeys = async (set: KeySet, header: JWTHeaderParameters): Promise<readonly Key[]> => {
  try {
    return [await set(header)]
  } catch (error) {
    if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error
    const keys: Key[] = []
    for await (const key of error) keys.push(key)
    return keys
  }
}

const algorithmOf = ({ asymmetricKeyType, asymmetricKeyDetails = {} }: KeyObject): string | undefined => {
  const { modulusLength = 0, namedCurve } = asymmetricKeyDetails
  if (asymmetricKeyType === 'rsa' && modulusLength >= rsaBitsMin) return 'RS256'
  return asymmetricKeyType === 'ec' && namedCurve === 'prime256v1' ? 'ES256' : undefined
}

const badFile = (file: string, why: string): BusError => new BusError('bad_option', `the key file ${file} ${why}`)

const pemKeys = (text: string, file: string): KeySource => {
  const blocks = text.match(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----/g) ?? []
  if (blocks.length === 0) throw badFile(file, 'holds neither PEM nor a JSON Web Key Set')
  const keys = blocks.map((block) => {
    if (block.includes('PRIVATE KEY')) throw badFile(file, 'holds a private key: nodes need the public one only')
    const key = createPublicKey(block)
    const algorithm = algorithmOf(key)
    if (!algorithm) throw badFile(file, `holds a key that is neither RSA of ${rsaBitsMin} bits at least nor EC P-256`)
    return { key, algorithm }
  })
  return {
    algorithms: [...new Set(keys.map(({ algorithm }) => algorithm))],
    keysFor: async ({ alg }) => keys.filter(({ algorithm }) => algorithm === alg).map(({ key }) => key),
  }
}

const keySetIn = (text: string): ReturnType<typeof createLocalJWKSet> | undefined => {
  try {
    return createLocalJWKSet(JSON.parse(text))
  } catch {
    return undefined
  }
}

/** Reads public keys or certificates as PEM, or a JSON Web Key Set. Throws BusError `bad_option`. */
export const fileKeys = (text: string, file: string): KeySource => {
  if (!text.trimStart().startsWith('{')) return pemKeys(text, file)
  const set = keySetIn(text)
  if (!set) throw badFile(file, 'holds no JSON Web Key Set')
  // Without a key, every token would be refused.
  if (set.jwks().keys.length === 0) throw badFile(file, 'holds an empty JSON Web Key Set')
  return { algorithms: asymmetric, keysFor: (header) => matchingKeys(set, header) }
}

export interface RemoteOptions {
  readonly url: string
  readonly timeoutMs: number
  /** How often the key set is fetched, once it is in use. */
  readonly cacheMs: number
  /** Minimum time between two requests, however many tokens name unknown keys. */
  readonly pauseMs: number
}

/** The key set could not be fetched. Errors of tokens have other types. */
export class KeysUnavailable extends Error {}

const isAboutToken = (error: unknown): boolean =>
  error instanceof errors.JWKSNoMatchingKey || error instanceof errors.JOSENotSupported

const refreshMsMin = 1000

/**
 * Fetches keys from a URL, again after `cacheMs`, and when a token names an unknown key. While the URL is unreachable,
 * the last key set is used.
 */
export class RemoteKeys implements KeySource {
  readonly algorithms = asymmetric
  readonly #remote: ReturnType<typeof createRemoteJWKSet>
  readonly #refreshMs: number
  readonly #pauseMs: number
  /** After a failed request, the last key set is used until this time. The library pauses only after a success. */
  #fallback: { readonly keys: ReturnType<typeof createLocalJWKSet>; readonly untilMs: number } | undefined
  #changed = (): void => {}
  #failed = (_why: string): void => {}
  #timer: NodeJS.Timeout | undefined
  #isClosed = false
  /** The key set of the last successful request. */
  #last = ''

  constructor({ url, timeoutMs, cacheMs, pauseMs }: RemoteOptions) {
    const times = { timeoutDuration: timeoutMs, cacheMaxAge: cacheMs, cooldownDuration: pauseMs }
    const fetched = (keys: JSONWebKeySet): void => this.#fetched(keys)
    // The library writes each key set to this object, also one that it has fetched for a token.
    const cache = {
      uat: 0,
      set jwks(keys: JSONWebKeySet) {
        fetched(keys)
      },
    }
    this.#remote = createRemoteJWKSet(new URL(url), { ...times, [jwksCache]: cache })
    this.#pauseMs = pauseMs
    this.#refreshMs = Math.max(cacheMs, refreshMsMin)
  }

  async keysFor(header: JWTHeaderParameters): Promise<readonly Key[]> {
    if (this.#fallback && performance.now() < this.#fallback.untilMs) return matchingKeys(this.#fallback.keys, header)
    try {
      return await matchingKeys(this.#remote, header)
    } catch (error) {
      if (isAboutToken(error)) throw error
      const known = this.#remote.jwks()
      if (!known) throw new KeysUnavailable(messageOf(error), { cause: error })
      this.#fallback = { keys: createLocalJWKSet(known), untilMs: performance.now() + this.#pauseMs }
      return matchingKeys(this.#fallback.keys, header)
    } finally {
      this.#startRefresh()
    }
  }

  watch(changed: () => void, failed: (why: string) => void): void {
    this.#failed = failed
    this.#changed = changed
  }

  close(): void {
    this.#isClosed = true
    clearInterval(this.#timer)
  }

  #startRefresh(): void {
    if (this.#timer || this.#isClosed) return
    this.#timer = setInterval(() => void this.#refresh(), this.#refreshMs).unref()
  }

  async #refresh(): Promise<void> {
    // An unreachable URL changes nothing. Without any keys so far, requests report it.
    await this.#remote.reload().catch((error) => this.#remote.jwks() && this.#failed(String(error)))
  }

  #fetched(keys: JSONWebKeySet): void {
    const current = JSON.stringify(keys)
    if (current === this.#last) return
    this.#last = current
    this.#fallback = undefined
    // Without the timer, the first token is still being checked.
    if (this.#timer && !this.#isClosed) this.#changed()
  }
}
