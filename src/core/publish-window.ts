// Bounds the work that each user may have in the log without a confirmation.
//
// The log commits in order, so a publish waits for everything that was appended before it. A user whose window is full
// therefore waits outside the log, where others can overtake it. The window must be large enough for one user to keep
// the cluster busy, which depends on the network. So it follows the latency, as in TCP Vegas (Brakmo and Peterson,
// 1995): it grows while more work in flight does not make publishes slower.

import { isJoined, namesIn } from './channels/names.js'
import { sizeOfAll } from './log/block.js'
import type { Block } from './log/record.js'

export const windowLimits = {
  /** A message is one unit of work for each of its channels, and so many bytes take as long as another unit. */
  bytesPerUnit: 2048,
  /** The window grows while a publish takes at most this many times as long as one with nothing ahead of it. */
  maxSlowdown: 1.25,
  /** A fast publish adds its work to the window, and a slow one removes this share of it. More would cause idle time. */
  shrinkShare: 0.25,
  /** How long a measurement of that base latency is valid. The window is then measured again, and halved. */
  probeMs: 10_000,
}

/** A publish in the log, as its user's window sees it. */
export interface WindowCharge {
  readonly user: string
  readonly work: number
  readonly appendedMs: number
  /** True if the publish had to wait for the window. Only such a publish shows whether the window is too small. */
  readonly hasWaited: boolean
  /** True if it measures the base latency, because none of its user's work is ahead of it. */
  readonly isProbe: boolean
}

export class PublishWindows {
  readonly #workByUser = new Map<string, number>()
  #size: number
  #baseMs = 0
  #nextProbeMs = Number.NEGATIVE_INFINITY

  constructor(private readonly minSize: number) {
    this.#size = minSize
  }

  /** True if a user who has no publish waiting may append another. */
  hasRoom(user: string, nowMs: number): boolean {
    const size = nowMs < this.#nextProbeMs ? this.#size : this.minSize
    return this.#workOf(user) < size
  }

  /** True if a user's oldest waiting publish may be appended. For a probe, the user's window must be empty. */
  hasRoomForWaiting(user: string, nowMs: number): boolean {
    return nowMs < this.#nextProbeMs ? this.hasRoom(user, nowMs) : this.#workOf(user) === 0
  }

  /** Describes a publish that is about to be appended. */
  createCharge(user: string, blocks: readonly Block[], hasWaited: boolean, nowMs: number): WindowCharge {
    const work = countNames(blocks) + Math.floor(sizeOfAll(blocks) / windowLimits.bytesPerUnit)
    return { user, work, appendedMs: nowMs, hasWaited, isProbe: hasWaited && nowMs >= this.#nextProbeMs }
  }

  add({ user, work }: WindowCharge): void {
    this.#workByUser.set(user, this.#workOf(user) + work)
  }

  /** Undoes `add` for a publish that has its outcome, and adapts the window to its latency. */
  remove({ user, work, appendedMs, hasWaited, isProbe }: WindowCharge, nowMs: number): void {
    const left = this.#workOf(user) - work
    if (left > 0) this.#workByUser.set(user, left)
    else this.#workByUser.delete(user)

    const latencyMs = nowMs - appendedMs
    if (isProbe) {
      this.#size = Math.max(this.minSize, this.#size / 2)
      this.#baseMs = latencyMs
      this.#nextProbeMs = nowMs + windowLimits.probeMs
    } else if (hasWaited) {
      // The probe may have been slow by chance, as during a garbage collection.
      this.#baseMs = Math.min(this.#baseMs, latencyMs)
      const isFast = latencyMs <= this.#baseMs * windowLimits.maxSlowdown
      this.#size = isFast ? this.#size + work : Math.max(this.minSize, this.#size - work * windowLimits.shrinkShare)
    }
  }

  #workOf(user: string): number {
    return this.#workByUser.get(user) ?? 0
  }
}

/** Counts each message once for each of its channels. */
const countNames = (blocks: readonly Block[]): number => {
  let count = 0
  for (const { channel, columns } of blocks) {
    for (const name of columns?.channels ?? [channel]) count += isJoined(name) ? namesIn(name).length : 1
  }
  return count
}
