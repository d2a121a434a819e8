import { wordsFor } from '../client/retryable-error.js'
import { Failure } from './failure.js'

export interface HealthFlags {
  readonly server: readonly string[]
  /** Time limit in seconds. */
  readonly timeout: number
}

const lookAt = async (url: string, timeoutMs: number): Promise<string | undefined> => {
  try {
    const { ok, status } = await fetch(`${url}/readyz`, { signal: AbortSignal.timeout(timeoutMs) })
    return ok ? undefined : `${url} is not ready (${status})`
  } catch (error) {
    return `${url} does not answer: ${wordsFor(url, error)}`
  }
}

/** Fails with status 1 unless all nodes are ready, because health checks only know 0 and 1. */
export const health = async ({ server, timeout }: HealthFlags): Promise<void> => {
  const troubles = await Promise.all(server.map((url) => lookAt(url, timeout * 1000)))
  const words = troubles.filter((trouble) => trouble !== undefined).join('; ')
  if (words !== '') throw new Failure(1, words)
}
