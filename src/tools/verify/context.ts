// The state and helpers that the publishers and subscribers of one `carillon verify` run share.
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createWriteStream, openSync, type WriteStream } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import type { HistoryRecord } from './checker/history.js'

type Untimed<L> = L extends HistoryRecord ? Omit<L, 'at'> : never

/** Records the events of a test run (publishes, deliveries and faults) in memory and, if requested, in a file. */
export class Recorder {
  readonly lines: HistoryRecord[] = []
  readonly #startMs = performance.now()
  readonly #file: WriteStream | undefined

  /** Opens the history file at `path`, if given, and throws if that fails. A later write error makes `close` reject. */
  constructor(path?: string) {
    this.#file = path === undefined ? undefined : createWriteStream(path, { fd: openSync(path, 'w') })
    this.#file?.on('error', () => {})
  }

  /** Milliseconds since the start of the run. */
  get now(): number {
    return Math.round((performance.now() - this.#startMs) * 10) / 10
  }

  add(line: Untimed<HistoryRecord>): void {
    const timed = { at: this.now, ...line } as HistoryRecord
    this.lines.push(timed)
    this.#file?.write(`${JSON.stringify(timed)}\n`)
  }

  /** Flushes and closes the history file, if there is one. Rejects if a write to the file has failed. */
  async close(): Promise<void> {
    const file = this.#file
    if (!file || file.closed) return
    if (file.errored) throw file.errored
    file.end()
    await once(file, 'close')
  }
}

/** A node under test. */
export interface VerifiedNode {
  readonly name: string
  readonly url: string
  /** URL for the full status of the node, if it differs from `url`. */
  readonly adminUrl?: string
  /** True if the node is an observer: a node that copies the cluster's messages without being a cluster member. */
  readonly observes?: boolean
}

/** Thrown when a node is unreachable or not ready, or when the nodes did not form a cluster. */
export class UnavailableError extends Error {
  override readonly name = 'UnavailableError'
}

/** Data shared by publishers and subscribers. */
export interface RunContext {
  readonly targets: readonly VerifiedNode[]
  /** The names of the nodes under test that are cluster members, as opposed to observers. */
  readonly members: readonly string[]
  /** The prefix of this run's channels. Each channel is named with this prefix, a hyphen and a number. */
  readonly room: string
  readonly channels: readonly string[]
  /** The URL path of the publish and subscribe API for the tenant under test: `/{tenant}/bus`. */
  readonly path: string
  readonly token: string | undefined
  readonly recorder: Recorder
  /** The JSON text of each published message, by message name, to compare deliveries with. */
  readonly texts: Map<string, string>
}

/** How long a client waits for a response before it tries another node, in milliseconds. */
export const attemptTimeoutMs = 1500

export const computeChecksum = (text: string): string =>
  createHash('sha256').update(text).digest('base64url').slice(0, 16)

/** Resolves after `ms` milliseconds, or as soon as the signal aborts. */
export const sleep = (ms: number, signal?: AbortSignal): Promise<void> =>
  setTimeout(ms, undefined, { signal }).catch(() => {})

/**
 * Returns the name of the final message that a run publishes to a channel. A subscriber is done with the channel once
 * it has that message.
 */
export const nameFinalMessage = (channel: string): string => `last of ${channel}`
