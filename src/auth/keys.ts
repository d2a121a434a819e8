import { createHash, createPublicKey, type JsonWebKey, KeyObject } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { BusError } from '../core/errors.js'
import { messageOf } from '../runtime/error-message.js'
import { algorithmOf } from './jwt.js'
import type { Key, KeySource, TokenHeader } from './secrets.js'

export const asymmetric = ['RS256', 'ES256']
const rsaBitsMin = 2048

export const secretKeys = (secrets: readonly string[]): KeySource => {
  const keys = secrets.map((secret) => Buffer.from(secret))
  return { algorithms: ['HS256'], keysFor: () => keys }
}

const fingerprints = new WeakMap<Key, string>()

/** Names a key without revealing it. Equal keys have equal names, also after a reload and on other nodes. */
export const fingerprintOf = (key: Key): string => {
  const known = fingerprints.get(key)
  if (known !== undefined) return known
  const bytes = key instanceof KeyObject ? key.export({ type: 'spki', format: 'der' }) : key
  const name = createHash('sha256').update('carillon-key\0').update(bytes).digest('base64url').slice(0, 22)
  fingerprints.set(key, name)
  return name
}

const isAccepted = ({ asymmetricKeyType, asymmetricKeyDetails = {} }: KeyObject): boolean => {
  const { modulusLength = 0, namedCurve } = asymmetricKeyDetails
  return asymmetricKeyType === 'rsa' ? modulusLength >= rsaBitsMin : namedCurve === 'prime256v1'
}

const badFile = (file: string, why: string): BusError => new BusError('bad_option', `the key file ${file} ${why}`)

const pemKeys = (text: string, file: string): KeySource => {
  const blocks = text.match(/-----BEGIN [^-]+-----[^-]+-----END [^-]+-----/g) ?? []
  if (blocks.length === 0) throw badFile(file, 'holds neither PEM nor a JSON Web Key Set')
  const keys = blocks.map((block) => {
    if (block.includes('PRIVATE KEY')) throw badFile(file, 'holds a private key: nodes need the public one only')
    const key = createPublicKey(block)
    if (isAccepted(key)) return key
    throw badFile(file, `holds a key that is neither RSA of ${rsaBitsMin} bits at least nor EC P-256`)
  })
  return {
    algorithms: [...new Set(keys.map(algorithmOf))],
    keysFor: ({ alg }) => keys.filter((key) => algorithmOf(key) === alg),
  }
}

/** Returns undefined for a key that is private, broken, or meant for something else (RFC 7517, section 4). */
const signatureKeyOf = (jwk: JsonWebKey): KeyObject | undefined => {
  const { use = 'sig', key_ops: operations = ['verify'], d: privatePart } = jwk
  if (use !== 'sig' || !Array.isArray(operations) || !operations.includes('verify') || privatePart) return undefined
  try {
    const key = createPublicKey({ key: jwk, format: 'jwk' })
    return isAccepted(key) && (jwk.alg ?? algorithmOf(key)) === algorithmOf(key) ? key : undefined
  } catch {
    return undefined
  }
}

/** The members of a JSON Web Key Set. */
type KeySet = readonly { readonly kid: unknown; readonly key: KeyObject | undefined }[]

const keySetIn = (text: string): KeySet | undefined => {
  try {
    return JSON.parse(text).keys.map((jwk: JsonWebKey) => ({ kid: jwk.kid, key: signatureKeyOf(jwk) }))
  } catch {
    return undefined
  }
}

/** Without a `kid`, several keys may match. */
const matchingKeys = (set: KeySet, header: TokenHeader): readonly Key[] =>
  set.flatMap(({ kid, key }) => (key && algorithmOf(key) === header.alg && (header.kid ?? kid) === kid ? key : []))

/** Reads public keys or certificates as PEM, or a JSON Web Key Set. Throws BusError `bad_option`. */
export const fileKeys = (text: string, file: string): KeySource => {
  if (!text.trimStart().startsWith('{')) return pemKeys(text, file)
  const set = keySetIn(text)
  if (!set) throw badFile(file, 'holds no JSON Web Key Set')
  // Without a key, every token would be refused.
  if (set.length === 0) throw badFile(file, 'holds an empty JSON Web Key Set')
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

/** No key set has been fetched so far. Errors of tokens have other types. */
export class KeysUnavailable extends Error {}

/** The answer of a key URL. It passes from reload to reload, and between the processes of a node. */
export interface FetchedKeys {
  readonly url: string
  readonly text: string
  /** When it was requested, in calendar milliseconds. */
  readonly atMs: number
}

const refreshMsMin = 1000
/** The pause is this short while there are no keys at all, because nobody can log in until there are. */
const firstPauseMs = 1000

/**
 * Fetches keys from a URL, again after `cacheMs`, and when a token names an unknown key. Tokens of known keys never
 * wait for the URL, and stay valid while it fails.
 */
export class RemoteKeys implements KeySource {
  readonly algorithms = asymmetric
  known: FetchedKeys | undefined
  /** Called when `known` has changed. */
  onKnown = (): void => {}
  #set: KeySet | undefined
  /** Ids of keys that were in a set, or were looked for. If such a key is missing, its tokens are wrong. */
  readonly #checkedIds = new LRUCache<string, true>({ max: 256 })
  #fetching: Promise<void> | undefined
  #pausedUntilMs = 0
  /** Why the last request failed. It stands for all tokens that come during the pause. */
  #failure: KeysUnavailable | undefined
  #changed = (): void => {}
  #failed = (_why: string): void => {}
  #timer: NodeJS.Timeout | undefined

  constructor(private readonly options: RemoteOptions) {}

  keysFor(header: TokenHeader): readonly Key[] | Promise<readonly Key[]> {
    const known = matchingKeys(this.#set ?? [], header)
    return known.length > 0 ? known : this.#lookFor(header)
  }

  async #lookFor(header: TokenHeader): Promise<readonly Key[]> {
    const id = String(header.kid)
    const mayFetch = this.#fetching !== undefined || performance.now() >= this.#pausedUntilMs
    if (mayFetch && (await this.#refresh())) this.#checkedIds.set(id, true)
    if (!this.#set) throw this.#failure
    const keys = matchingKeys(this.#set, header)
    if (keys.length > 0 || this.#checkedIds.has(id)) return keys
    throw new BusError('auth_unavailable', 'the key of the token is not known yet, and the node cannot look for it now')
  }

  /** Requests the key set, or joins the request under way. Rejects with KeysUnavailable. */
  fetch(): Promise<void> {
    this.#fetching ??= this.#request().finally(() => {
      this.#fetching = undefined
      this.#pausedUntilMs =
        performance.now() + Math.min(this.options.pauseMs, this.#set ? Number.POSITIVE_INFINITY : firstPauseMs)
    })
    return this.#fetching
  }

  /** Takes a key set that was fetched elsewhere, if it is newer. */
  adopt(fetched: FetchedKeys | undefined): void {
    if (fetched?.url === this.options.url && fetched.atMs > (this.known?.atMs ?? 0)) this.#take(fetched)
  }

  /** Keeps the key set fresh from now on, once there is one. */
  watch(changed: () => void, failed: (why: string) => void): void {
    this.#failed = failed
    this.#changed = changed
    const refresh = (): void => {
      if (this.known) void this.#refresh()
    }
    this.#timer = setInterval(refresh, Math.max(this.options.cacheMs, refreshMsMin)).unref()
    refresh()
  }

  close(): void {
    clearInterval(this.#timer)
    this.#changed = () => {}
  }

  /** Resolves with false if the URL fails. Rejects if there are no keys then. */
  async #refresh(): Promise<boolean> {
    const isFirst = !this.#fetching
    try {
      await this.fetch()
      return true
    } catch (error) {
      if (!this.known) throw error
      if (isFirst) this.#failed(messageOf(error))
      return false
    }
  }

  async #request(): Promise<void> {
    const { url, timeoutMs } = this.options
    const atMs = Date.now()
    try {
      // A redirect could lead from HTTPS to HTTP, where others can replace the keys.
      const request = { redirect: 'manual', headers: { accept: 'application/json, application/jwk-set+json' } } as const
      const response = await fetch(url, { ...request, signal: AbortSignal.timeout(timeoutMs) })
      const text = await response.text()
      if (response.status !== 200) throw new Error(`status ${response.status} in place of 200`)
      this.#take({ url, text, atMs })
    } catch (error) {
      const why = messageOf((error as Error).cause ?? error)
      this.#failure = new KeysUnavailable(`--jwks-url fails: ${why}`, { cause: error })
      throw this.#failure
    }
  }

  #take(fetched: FetchedKeys): void {
    const before = this.known
    const set = keySetIn(fetched.text)
    if (!set) throw new Error('the response is not a JSON Web Key Set')
    this.#set = set
    this.known = fetched
    for (const { kid } of set) this.#checkedIds.set(String(kid), true)
    if (before && before.text !== fetched.text) this.#changed()
    this.onKnown()
  }
}
