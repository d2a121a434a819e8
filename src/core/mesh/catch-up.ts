// Decides from which node a member copies, so that it can enter a view without delaying the other members.
//
// A member that finds a node ahead of it stops serving clients, and commits that node's records as they arrive. If that
// node has another history, the member first discards its own (rule R14). Its heartbeats report when it has caught up,
// and only then is it proposed for a view. `view-sync.ts` copies the remaining records during the view change.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import type { Page } from '../peer-messages.js'
import { belongsTo, type History, hasMembers, outranks, type Standing, shareHistory } from './history.js'
import type { ViewChange } from './view-change.js'

/** If the source falls silent and no other node is ready, a node waits this many times `suspectTimeoutMs` for it. */
const sourceTimeouts = 10

interface CatchUpContext extends MemberContext {
  readonly viewChange: ViewChange
  readonly history: History
  readonly standing: Standing
  /** Drops all records, except that the last values are restored later. */
  discardHistory(): void
}

export class CatchUp {
  constructor(private readonly mesh: CatchUpContext) {}

  /** The source, if this node has almost finished copying from it. See `MemberState.currentWith`. */
  get currentWith(): NodeId[] {
    const { receiver, viewChange, now } = this.mesh
    const id = viewChange.source?.id
    const isCurrent = id !== undefined && now.ms < (receiver.transfers.get(id)?.currentUntilMs ?? 0)
    return isCurrent ? [id] : []
  }

  /** Decides whether this node must copy, and from which node, and keeps one transfer from that node open. */
  check(): void {
    const { viewChange, history, receiver, staging } = this.mesh
    const source = this.#chooseSource()
    if (!viewChange.mayTurnTo(source)) return
    if (!source) {
      if (viewChange.source) viewChange.wait()
      return
    }

    const isForeign = this.#isForeign(source)
    const isCopying = viewChange.role.name === 'copying' && viewChange.source === source
    if (!isCopying) viewChange.copyFrom(source)
    // Gossip may be about a process that has died since. So a member gives up its history only when a page arrives.
    if (!isForeign || !hasMembers(history.roster)) this.#adoptHistory(source)
    if (!receiver.transfers.has(source.id)) receiver.open(source.id, 'join', staging.logEnds(true))
  }

  #isForeign({ state }: PeerState): boolean {
    const { history } = this.mesh
    return !belongsTo(state, history.isComplete ? history.roster.history : history.id)
  }

  #adoptHistory(source: PeerState): void {
    if (this.#isForeign(source)) {
      this.mesh.viewChange.copyFrom(source)
      this.mesh.discardHistory()
    }
    this.mesh.history.id = source.state.history
  }

  /** Returns the ready node whose view this node must join before it may serve clients, if there is one. */
  #chooseSource(): PeerState | undefined {
    const { detector, viewChange, isCaughtUp, standing, now } = this.mesh
    const { source } = viewChange
    const ready = detector.reachable(now.ms).filter(({ state }) => state.ready)
    if (ready.length === 0) return source && this.#awaits(source) ? source : undefined

    const best = ready.reduce((a, b) => (outranks(b.state, a.state) ? b : a))
    if (isCaughtUp && !outranks(best.state, standing)) return undefined
    // A new transfer may cost subscribers a needless gap, so keep the source while it is in the best view.
    const isAsGood = source && shareHistory(source.state, best.state) && best.state.members.includes(source.id)
    return isAsGood && ready.includes(source) ? source : best
  }

  /** True if the source is silent while its link is open, because its heartbeats may be queued behind a large page. */
  #awaits(source: PeerState): boolean {
    const { detector, options, now } = this.mesh
    const mayReturn = detector.isRunning(source, now.ms, sourceTimeouts * options.suspectTimeoutMs)
    return mayReturn && source.state.ready && source.linked && !detector.isAlive(source, now.ms)
  }

  /**
   * Handles a page of records copied from another node. A node that is catching up commits them immediately. In a view
   * change, they wait until all records of the view have arrived. A page of another history starts the switch to it.
   */
  onPage(from: NodeId, page: Page): void {
    const { receiver, staging, viewChange, history, clock, orderedLog } = this.mesh
    const { role } = viewChange
    const isCommitting = role.name === 'copying'
    if (page.history !== history.id) {
      const isAnnounced = isCommitting && role.source.id === from && role.source.state.history === page.history
      if (isAnnounced) this.#adoptHistory(role.source)
      return
    }

    const result = receiver.onPage(from, page, isCommitting)
    if (result === 'broken') this.check()
    if (result !== 'accepted' || !isCommitting || !staging.hasWholeBatches) return

    staging.commit()
    history.recordCommits(page.committedIn)
    for (const { time } of orderedLog.origins) clock.witness(time)
  }
}
