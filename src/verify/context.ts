import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createWriteStream, openSync, type WriteStream } from 'node:fs'
import { setTimeout } from 'node:timers/promises'
import type { HistoryRecord } from './checker/history.js'

type Untimed<L> = L extends HistoryRecord ? Omit<L, 'at'> : never

/** Records the history in memory and, if requested, in a file. */
export class Recorder {
  readonly lines: HistoryRecord[] = []
  readonly #startMs = performance.now()
  readonly #file: WriteStream | undefined

  /** Throws if `path` cannot be opened. Later write errors reject `close`. */
  constructor(path?: string) {
    this.#file = path === undefined ? undefined : createWriteStream(path, { fd: openSync(path, 'w') })
    this.#file?.on('error', () => {})
  }

  /** Milliseconds since the start. */
  get now(): number {
    return Math.round((performance.now() - this.#startMs) * 10) / 10
  }

  add(line: Untimed<HistoryRecord>): void {
    const timed = { at: this.now, ...line } as HistoryRecord
    this.lines.push(timed)
    this.#file?.write(`${JSON.stringify(timed)}\n`)
  }

  async close(): Promise<void> {
    const file = this.#file
    if (!file || file.closed) return
    if (file.errored) throw file.errored
    file.end()
    await once(file, 'close')
  }
}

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
  /** The name of each channel is this text, a hyphen and a number. */
  readonly room: string
  readonly channels: readonly string[]
  /** The path `/{database}/bus`. */
  readonly path: string
  readonly token: string | undefined
  readonly recorder: Recorder
  /** Published texts by message name. */
  readonly texts: Map<string, string>
}

/** Time limit for a response before a client tries another node, in milliseconds. */
export const attemptMs = 1500

export const sumOf = (text: string): string => createHash('sha256').update(text).digest('base64url').slice(0, 16)

/** Resolves after this time, or when the signal aborts. */
export const sleep = (ms: number, signal?: AbortSignal): Promise<void> =>
  setTimeout(ms, undefined, { signal }).catch(() => {})

/** Returns the name of the last message of a channel. A subscriber that received it is done. */
export const lastOf = (channel: string): string => `last of ${channel}`
