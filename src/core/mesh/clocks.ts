import { ticksPerMs } from '../log/lamport-order.js'
import type { MeshLog } from './mesh-log.js'
import type { MemberState } from './message.js'

/** Returns the median. Of an even number it is the greater middle value, because time should not go back. */
const medianOf = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0

const remedy = 'the clock of this machine differs from those of most other nodes: set all clocks by NTP'

/** Sets the cluster's clock from the clocks of ready nodes, and checks the wall clock of this node. */
export class Clocks {
  /** How far this node's wall clock is ahead of most others, if that is too much. */
  aheadSeconds: number | undefined
  /** When the view began, by the earliest clock of all nodes. Nodes that start later have later identities. */
  viewSinceMs: number
  readonly #mesh: MeshLog
  #differsSince: number | undefined
  #isReported = false

  constructor(mesh: MeshLog) {
    this.#mesh = mesh
    this.viewSinceMs = mesh.now.wall
  }

  /** Takes the clocks that a node reports over its own link. */
  heard({ clocks, ready, id }: MemberState): void {
    const { lamport, members, now, isCaughtUp } = this.#mesh
    const peer = members.get(id)
    if (!peer) return
    peer.wallAheadMs = clocks.wallMs - now.wall
    if (!ready) return
    if (isCaughtUp) lamport.advanceClock(clocks.clusterMs, now.ms)
    else lamport.setClock(clocks.clusterMs, now.ms)
  }

  /**
   * This node is the first to become ready: the cluster's clock starts at the median of all wall clocks. It starts later
   * if this node has messages of a cluster that had a later time, and has ended.
   */
  start(): void {
    const { lamport, now } = this.#mesh
    lamport.setClock(now.wall + medianOf([0, ...this.#differences]), now.ms)
    lamport.advanceClock(lamport.time / ticksPerMs, now.ms)
  }

  /** A view begins now. */
  installed(): void {
    this.viewSinceMs = Math.min(...this.#all)
  }

  /** The latest time that any node's clock shows. */
  get latestMs(): number {
    return Math.max(...this.#all)
  }

  get #all(): readonly number[] {
    const { lamport, now } = this.#mesh
    return [lamport.clockMs(now.ms), now.wall, ...this.#differences.map((aheadMs) => now.wall + aheadMs)]
  }

  /** Reports once when this node's wall clock differs from most others. */
  check(): void {
    const { options, now, results } = this.#mesh
    const others = this.#differences
    const far = others.filter((aheadMs) => Math.abs(aheadMs) > options.clockToleranceMs)
    if (far.length * 2 <= others.length) {
      this.#differsSince = undefined
      this.#isReported = false
      this.aheadSeconds = undefined
      return
    }
    this.#differsSince ??= now.ms
    // A heartbeat that was read late shows an old time, so the difference must last.
    if (now.ms - this.#differsSince < options.suspectMs) return
    this.aheadSeconds = Math.round(-medianOf(far) / 1000)
    if (this.#isReported) return
    this.#isReported = true
    results.report('clock_differs', { ahead_seconds: this.aheadSeconds, remedy })
  }

  /** How far the wall clock of each other node is ahead of this one. */
  get #differences(): readonly number[] {
    const { members, now } = this.#mesh
    return members.living(now.ms).flatMap(({ wallAheadMs }) => wallAheadMs ?? [])
  }
}
