// The sources of the keys that verify user tokens: shared secrets, a file with public keys, or a URL that serves a JSON
// Web Key Set (RFC 7517). `TokenAuthenticator` gets the keys that match a token's header from one of these sources.
// Only HS256, RS256 and ES256 are accepted, and the type of a key decides which of them applies.
import { createHash, createPublicKey, KeyObject, type webcrypto } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { getErrorMessage } from '../../shared/error-message.js'
import { NodeError } from '../../shared/errors.js'
import { normalizePem } from '../runtime/pem.js'
import { countLines } from '../runtime/text-file.js'
import { algorithmOf } from './jwt.js'
import type { Key, KeySource, TokenHeader } from './secrets.js'

type JsonWebKey = webcrypto.JsonWebKey & { readonly kid?: unknown }

export const asymmetric = ['RS256', 'ES256']
const minRsaBits = 2048

export const secretKeys = (secrets: readonly string[]): KeySource => {
  const keys = secrets.map((secret) => Buffer.from(secret))
  return { algorithms: ['HS256'], keysFor: () => keys }
}

const fingerprints = new WeakMap<Key, string>()

/**
 * Returns a hash that identifies a key without revealing it. Equal keys have equal fingerprints, also after a reload
 * and on other nodes.
 */
export const computeFingerprint = (key: Key): string => {
  const cached = fingerprints.get(key)
  if (cached !== undefined) return cached
  const bytes = key instanceof KeyObject ? key.export({ type: 'spki', format: 'der' }) : key
  const digest = createHash('sha256').update('carillon-key\0').update(bytes).digest('base64url')
  const name = digest.slice(0, 22)
  fingerprints.set(key, name)
  return name
}

/** True for an RSA key of at least `minRsaBits` bits, and for an EC key on the curve P-256. */
const isAccepted = ({ asymmetricKeyType, asymmetricKeyDetails = {} }: KeyObject): boolean => {
  const { modulusLength = 0, namedCurve } = asymmetricKeyDetails
  return asymmetricKeyType === 'rsa' ? modulusLength >= minRsaBits : namedCurve === 'prime256v1'
}

const badFile = (file: string, why: string): NodeError => new NodeError('bad_option', `the key file ${file} ${why}`)

/** Returns the key of one PEM block, or undefined if the block is damaged. */
const parsePublicKey = (block: string): KeyObject | undefined => {
  try {
    return createPublicKey(normalizePem(block))
  } catch {
    return undefined
  }
}

/**
 * Reads the public keys or certificates in a PEM text. Throws NodeError `bad_option` if there is none, or if one is
 * private or of an unsupported kind.
 */
const parsePemKeys = (text: string, file: string): KeySource => {
  const blocks = [...text.matchAll(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----/g)]
  if (blocks.length === 0) throw badFile(file, 'holds neither PEM nor a JSON Web Key Set')
  const keys = blocks.map(({ 0: block, index }) => {
    if (block.includes('PRIVATE KEY')) throw badFile(file, 'holds a private key: nodes need only the public key')
    const key = parsePublicKey(block)
    if (!key) throw badFile(file, `has a damaged key from line ${countLines(text, index)} on: copy the key again`)
    if (isAccepted(key)) return key
    throw badFile(file, `holds a key that is neither RSA of ${minRsaBits} bits at least nor EC P-256`)
  })
  return {
    algorithms: [...new Set(keys.map(algorithmOf))],
    keysFor: ({ alg }) => keys.filter((key) => algorithmOf(key) === alg),
  }
}

/**
 * Imports a JSON Web Key for verifying signatures. Returns undefined if the key is private, broken, or meant for
 * another use (RFC 7517, section 4).
 */
const importSignatureKey = (jwk: JsonWebKey): KeyObject | undefined => {
  const { use = 'sig', key_ops: operations = ['verify'], d: privatePart } = jwk
  const isForVerifying = use === 'sig' && Array.isArray(operations) && operations.includes('verify')
  if (!isForVerifying || privatePart) return undefined
  try {
    const key = createPublicKey({ key: jwk, format: 'jwk' })
    if (!isAccepted(key)) return undefined
    const algorithm = algorithmOf(key)
    const declared = jwk.alg ?? algorithm
    return declared === algorithm ? key : undefined
  } catch {
    return undefined
  }
}

/** The keys of a JSON Web Key Set with their ids. `key` is undefined for an entry that cannot verify signatures. */
type KeySet = readonly { readonly kid: unknown; readonly key: KeyObject | undefined }[]

/** Parses a JSON Web Key Set. Returns undefined if the text is not one. */
const parseKeySet = (text: string): KeySet | undefined => {
  try {
    return JSON.parse(text).keys.map((jwk: JsonWebKey) => ({ kid: jwk.kid, key: importSignatureKey(jwk) }))
  } catch {
    return undefined
  }
}

/** Returns the keys that match the token's algorithm and key id. If the token has no `kid`, several keys may match. */
const findMatchingKeys = (set: KeySet, header: TokenHeader): readonly Key[] =>
  set.flatMap(({ kid, key }) => {
    if (!key || algorithmOf(key) !== header.alg) return []
    const requiredId = header.kid ?? kid
    return requiredId === kid ? key : []
  })

/** Reads public keys or certificates as PEM, or a JSON Web Key Set. Throws NodeError `bad_option`. */
export const parseKeyFile = (text: string, file: string): KeySource => {
  if (!text.trimStart().startsWith('{')) return parsePemKeys(text, file)
  const set = parseKeySet(text)
  if (!set) throw badFile(file, 'holds no JSON Web Key Set')
  // Refuse a JSON Web Key Set without usable keys at start-up, because a node without keys would refuse every token.
  if (!set.some(({ key }) => key))
    throw badFile(file, `holds no public signing key that is RSA of ${minRsaBits} bits at least, or EC P-256`)
  return { algorithms: asymmetric, keysFor: (header) => findMatchingKeys(set, header) }
}

export interface RemoteOptions {
  readonly url: string
  readonly timeoutMs: number
  /**
   * The interval at which the JSON Web Key Set is refreshed from its URL, in milliseconds. Refreshing starts when the
   * keys are first needed.
   */
  readonly cacheMs: number
  /**
   * The minimum interval between two fetches of the JSON Web Key Set. It keeps tokens with unknown key ids from causing
   * a flood of fetches.
   */
  readonly pauseMs: number
}

/**
 * Thrown when the key URL fails and no key set has been fetched yet. It means that the node is at fault, not the token.
 */
export class KeysUnavailable extends Error {}

/** A key set as fetched from its URL. It survives reloads, and the main process shares it with its workers. */
export interface FetchedKeys {
  readonly url: string
  readonly text: string
  /** When the key set was requested, as wall-clock time in milliseconds. */
  readonly atMs: number
}

const minRefreshMs = 1000
/**
 * The minimum interval between attempts to fetch the JSON Web Key Set, as long as no attempt has succeeded. The
 * interval is short, because the node can verify no token without the keys.
 */
const firstPauseMs = 1000

/**
 * Fetches a JSON Web Key Set from a URL every `cacheMs`, and whenever a token names an unknown key. Tokens with a known
 * key are verified with the cached keys, even while the URL is unreachable.
 */
export class RemoteKeys implements KeySource {
  readonly algorithms = asymmetric
  known: FetchedKeys | undefined
  /**
   * Called when this process has a new JSON Web Key Set, so that the node can share the set with its other processes.
   */
  onNewKeySet = (): void => {}
  #set: KeySet | undefined
  /**
   * The signing key ids (`kid`) that the node has already looked up at the key set's URL, whether it found them or not.
   * If a token names a key that the node lacks, this cache decides the response. A listed id means that the token is
   * invalid. An unlisted id may belong to a new key, so the client is told to retry.
   */
  readonly #checkedIds = new LRUCache<string, true>({ max: 256 })
  #fetching: Promise<void> | undefined
  #pausedUntilMs = 0
  /**
   * The error from the last failed fetch of the JSON Web Key Set. Until the next fetch is allowed, verifying a token
   * that needs a fetch throws this error again.
   */
  #failure: KeysUnavailable | undefined
  #onChange = (): void => {}
  #onFailure = (_why: string): void => {}
  #timer: NodeJS.Timeout | undefined

  constructor(private readonly options: RemoteOptions) {}

  keysFor(header: TokenHeader): readonly Key[] | Promise<readonly Key[]> {
    const cached = findMatchingKeys(this.#set ?? [], header)
    return cached.length > 0 ? cached : this.#fetchForUnknownKey(header)
  }

  /**
   * Fetches the key set for a token whose key is unknown, unless the last fetch was too recent, and resolves with the
   * matching keys. Rejects if there is no key set, or if the key id could not be looked up, so that the client retries.
   */
  async #fetchForUnknownKey(header: TokenHeader): Promise<readonly Key[]> {
    const id = String(header.kid)
    const mayFetch = this.#fetching !== undefined || performance.now() >= this.#pausedUntilMs
    if (mayFetch) {
      const hasFetched = await this.#refresh()
      if (hasFetched) this.#checkedIds.set(id, true)
    }

    if (!this.#set) throw this.#failure
    const keys = findMatchingKeys(this.#set, header)
    if (keys.length > 0 || this.#checkedIds.has(id)) return keys
    throw new NodeError(
      'auth_unavailable',
      'the key that signed the token is unknown, and the node cannot fetch the key set now: try again',
    )
  }

  /** Requests the key set, or waits for the request that is already in progress. Rejects with KeysUnavailable. */
  fetch(): Promise<void> {
    this.#fetching ??= this.#request().finally(() => {
      this.#fetching = undefined
      const pauseMs = this.#set ? this.options.pauseMs : Math.min(this.options.pauseMs, firstPauseMs)
      this.#pausedUntilMs = performance.now() + pauseMs
    })
    return this.#fetching
  }

  /**
   * Replaces the current JSON Web Key Set with the given set, if the given set is newer. The given set was fetched by
   * another process of this node, or before the configuration was reloaded.
   */
  adopt(fetched: FetchedKeys | undefined): void {
    if (fetched?.url !== this.options.url) return
    const isNewer = fetched.atMs > (this.known?.atMs ?? 0)
    if (isNewer) this.#applyKeySet(fetched)
  }

  /** Starts the periodic refresh. Calls `changed` when the key set changes, and `failed` when a refresh fails. */
  watch(changed: () => void, failed: (why: string) => void): void {
    this.#onFailure = failed
    this.#onChange = changed
    const refresh = (): void => {
      if (this.known) void this.#refresh()
    }
    this.#timer = setInterval(refresh, Math.max(this.options.cacheMs, minRefreshMs)).unref()
    refresh()
  }

  close(): void {
    clearInterval(this.#timer)
    this.#onChange = () => {}
  }

  /**
   * Fetches the key set, and resolves with true on success. On failure, it resolves with false if an older key set is
   * still available, and rejects otherwise.
   */
  async #refresh(): Promise<boolean> {
    const startsFetch = !this.#fetching
    try {
      await this.fetch()
      return true
    } catch (error) {
      if (!this.known) throw error
      if (startsFetch) this.#onFailure(getErrorMessage(error))
      return false
    }
  }

  /** Downloads the key set and puts it into effect. Rejects with KeysUnavailable. */
  async #request(): Promise<void> {
    const { url, timeoutMs } = this.options
    const atMs = Date.now()
    try {
      // Redirects are not followed, because one could lead from HTTPS to HTTP, where an attacker can replace the keys.
      const request = { redirect: 'manual', headers: { accept: 'application/json, application/jwk-set+json' } } as const
      const response = await fetch(url, { ...request, signal: AbortSignal.timeout(timeoutMs) })
      const text = await response.text()
      if (response.status !== 200) throw new Error(`status ${response.status} instead of 200`)
      this.#applyKeySet({ url, text, atMs })
    } catch (error) {
      const why = getErrorMessage((error as Error).cause ?? error)
      this.#failure = new KeysUnavailable(`--jwks-url fails: ${why}`, { cause: error })
      throw this.#failure
    }
  }

  /**
   * Parses a fetched key set and puts it into effect. Tells the listeners if it has changed. Throws if it is invalid.
   */
  #applyKeySet(fetched: FetchedKeys): void {
    const before = this.known
    const set = parseKeySet(fetched.text)
    if (!set) throw new Error('the response is not a JSON Web Key Set')
    this.#set = set
    this.known = fetched
    for (const { kid } of set) this.#checkedIds.set(String(kid), true)
    if (before && before.text !== fetched.text) this.#onChange()
    this.onNewKeySet()
  }
}
