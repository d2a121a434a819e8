import { createHash } from 'node:crypto'
import type { Http } from '../client/http.js'
import type { Ports } from '../client/ports.js'
import type { Recorder } from './recorder.js'

/** A node under test. */
export interface Target {
  readonly name: string
  readonly url: string
  /** URL for the full status of the node, if it differs from `url`. */
  readonly adminUrl?: string
  /** True for an observer, which is in no view. */
  readonly observes?: boolean
}

/** A node is unreachable or not ready, or the nodes did not form a cluster. */
export class UnavailableError extends Error {
  override readonly name = 'UnavailableError'
}

/** Data shared by publishers and subscribers. */
export interface RunContext {
  readonly targets: readonly Target[]
  readonly channels: readonly string[]
  /** The path `/{database}/bus`. */
  readonly path: string
  readonly http: Http
  readonly ports: Ports
  readonly recorder: Recorder
  /** Published texts by message name. */
  readonly texts: Map<string, string>
}

/** Time limit for a response before a client tries another node, in milliseconds. */
export const attemptMs = 1500

export const sumOf = (text: string): string => createHash('sha256').update(text).digest('base64url').slice(0, 16)

export const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** Returns the name of the last message of a channel. A subscriber that received it is done. */
export const lastOf = (channel: string): string => `last of ${channel}`
