import {
  createLocalJWKSet,
  createRemoteJWKSet,
  errors,
  type JSONWebKeySet,
  type JWTHeaderParameters,
  jwksCache,
} from 'jose'
import type { Key, KeySource } from '../api/secrets.js'
import { messageOf } from '../runtime/error-message.js'
import { asymmetric, matchingKeys } from './jwt-keys.js'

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
