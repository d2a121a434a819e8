import { ticksPerMs } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { Heartbeat, MemberState } from '../peer-messages.js'
import { reachOf } from './catch-up.js'
import type { MemberContext } from './cluster-log.js'

/** News is sent at once, but not more often than this. */
const newsMs = 20
/** One in this many heartbeats describes all nodes. The others describe only their sender. */
const wholeEvery = 4

interface GossipContext extends MemberContext {
  readonly clocks: Clocks
  resolveDuplicateName(other: MemberState): void
}

/**
 * Sends heartbeats to all neighbours, at each interval and when something has changed. The states of other nodes are
 * passed on with news, and otherwise once a second, to save bytes. If two living nodes have no link, states are passed
 * on each time: they may be the only sign of life.
 */
export class Gossip {
  readonly #mesh: GossipContext
  #counter = 0
  #sentMs = Number.NEGATIVE_INFINITY
  #sentHears = ''
  #news = true
  #count = 0

  constructor(mesh: GossipContext) {
    this.#mesh = mesh
  }

  get nextMs(): number {
    return this.#sentMs + (this.#news ? newsMs : this.#mesh.options.heartbeatMs)
  }

  /** Something should be sent before the next heartbeat. */
  touch(): void {
    this.#news = true
  }

  receive(from: NodeId, heartbeat: Heartbeat): void {
    const { members, options, results, clocks, now, self } = this.#mesh
    const { fresh, replaced } = members.learn(heartbeat, now.ms)
    for (const { state, id } of fresh) results.emit({ type: 'dial', peer: id, address: state.address })
    for (const { state, id } of replaced) results.emit({ type: 'forget', peer: id, address: state.address })
    // Believe only the node itself, because others may still describe a life that has ended.
    const own = heartbeat.states.find(({ id }) => id === from)
    if (own) clocks.heard(own)
    if (own && own.name === options.name && own.id !== self && !own.leaving) this.#mesh.resolveDuplicateName(own)
    if (fresh.length > 0 || members.heard(now.ms).join() !== this.#sentHears) this.touch()
  }

  /** Sends a heartbeat if it is time. Returns true if it did. */
  tick(): boolean {
    const { members, now, results } = this.#mesh
    if (now.ms < this.nextMs) return false
    const hears = members.heard(now.ms)
    this.#sentHears = hears.join()
    this.#sentMs = now.ms
    const whole = this.#news || ++this.#count % wholeEvery === 0 || members.hasBrokenLinks(now.ms)
    this.#news = false
    const own = memberState(this.#mesh, hears, ++this.#counter)
    const message: Heartbeat = { type: 'heartbeat', states: whole ? [own, ...members.gossip(now.ms)] : [own] }
    if (members.links.length > 0) results.emit({ type: 'send', to: members.links, message })
    return true
  }
}

/** Describes this node to the others, in heartbeats. */
const memberState = (mesh: MemberContext, hears: readonly NodeId[], counter: number): MemberState => {
  const { self, options, lamport, viewChange, now } = mesh
  const { name, address, url } = options
  const { roster, isOut, promised } = viewChange
  const { members } = viewChange.view
  // As in `Leave`, a node that leaves names the last view that it may have joined.
  const view = isOut ? promised : viewChange.view.id
  const ready = mesh.isCaughtUp && !mesh.draining
  const own = { id: self, name, address, url, counter, ready, leaving: isOut, roster, info: mesh.info }
  // A node that joins may hold copies from a former cluster with a later clock. Others check them against this time.
  const heldMs = mesh.isCaughtUp ? 0 : lamport.time / ticksPerMs
  const clocks = { wallMs: now.wall, clusterMs: Math.max(lamport.clockMs(now.ms), heldMs) }
  return { ...own, view, members, hears, have: reachOf(mesh), observers: mesh.otherObservers, clocks }
}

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
  readonly #mesh: MemberContext
  #differsSince: number | undefined
  #isReported = false

  constructor(mesh: MemberContext) {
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
   * This node is the first to become ready: the cluster's clock starts at the median of all wall clocks. It starts
   * later if this node has messages of a cluster that had a later time, and has ended.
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
