import type { NodeId } from '../log/node-id.js'
import type { MemberState, ViewId } from './message.js'

export const sameView = (a: ViewId, b: ViewId): boolean => a.ballot === b.ballot && a.proposer === b.proposer

/** The order of proposals: by ballot, then by proposer. */
export const compareViews = (a: ViewId, b: ViewId): number =>
  a.ballot - b.ballot || (a.proposer < b.proposer ? -1 : a.proposer > b.proposer ? 1 : 0)

export const viewText = (id: ViewId): string => `${id.ballot}.${id.proposer}`

/** What this node knows about another one. */
export class Member {
  linked = false
  /** When our own link last brought a message. */
  heardMs = Number.NEGATIVE_INFINITY
  /** Refused connection attempts since the last sign of life. */
  refusals = 0
  /** When it last may have served clients in another view. */
  otherViewMs = Number.NEGATIVE_INFINITY
  /** True if another node hears it over its own link. Refused connections then do not prove that it is dead. */
  heardByOthers = false
  /** When our own link was last silent for too long. */
  quietMs = Number.NEGATIVE_INFINITY
  /** When it last used a neighbour although we hear it directly. It does not hear us. */
  detouredMs = Number.NEGATIVE_INFINITY
  /** The neighbour that relays our messages. Undefined if they go directly. */
  neighbour: NodeId | undefined
  /** True if the node was restarted. This life is dead, whatever others report. */
  superseded = false
  /** True if its state was not passed on yet. */
  isNew = true
  /** It joins no view before this time. */
  excludedUntilMs = 0
  excludedMs = 0
  /** It has rejected one of our views, so it is not asked again before this time. */
  busyUntilMs = 0
  busyMs = 0
  /** How far its wall clock is ahead of ours. Unknown until it reports its clock over its own link. */
  wallAheadMs: number | undefined
  readonly hears: Set<NodeId>

  constructor(
    public state: MemberState,
    /** When its heartbeat counter last rose. */
    public aliveMs: number,
  ) {
    this.hears = new Set(state.hears)
  }

  get id(): NodeId {
    return this.state.id
  }

  /** Takes a state. Returns false if it is not newer. */
  update(state: MemberState, nowMs: number): boolean {
    if (state.counter <= this.state.counter) return false
    this.state = state
    this.aliveMs = nowMs
    this.refusals = 0
    this.hears.clear()
    for (const id of state.hears) this.hears.add(id)
    return true
  }

  /** True if its process has ended: nothing listens at its address, and no other node hears it. */
  get refused(): boolean {
    return this.refusals >= 2 && !this.heardByOthers
  }

  /** True if it may be asked to join a view. */
  mayJoin(nowMs: number): boolean {
    return nowMs >= this.excludedUntilMs && nowMs >= this.busyUntilMs
  }

  /** It has joined a view with us. Forget why it was excluded, or the next view would exclude it again. */
  settled(): void {
    this.busyMs = 0
    this.busyUntilMs = 0
    this.excludedUntilMs = 0
  }

  rejected(nowMs: number, leastMs: number, mostMs: number): void {
    this.busyMs = Math.min(mostMs, Math.max(leastMs, this.busyMs * 2))
    this.busyUntilMs = nowMs + this.busyMs
  }

  exclude(nowMs: number, leastMs: number, mostMs: number): void {
    this.excludedMs = Math.min(mostMs, Math.max(leastMs, this.excludedMs * 2))
    this.excludedUntilMs = nowMs + this.excludedMs
  }
}
