// The algorithm that spreads subscribers evenly over the nodes of a cluster, and over the workers of a node.
//
// A client can resume at any node, so an overloaded node "moves" subscribers simply by closing their connections. It
// cannot choose where they reconnect: a proxy or the client library decides. So it moves them in rounds, and checks
// after each round that the less loaded nodes have gained subscribers. If they have not, the clients are coming
// straight back, and the node backs off. `server/node/monitor.ts` and `server/node/workers.ts` run the algorithm once a
// second.

/** The load of a node, or of a worker. */
export interface Load {
  readonly id: string
  readonly subscribers: number
  /**
   * The capacity of this node or worker. Its fair share of all subscribers is proportional to the weight, which must be
   * positive.
   */
  readonly weight: number
  /**
   * How many more subscribers this node or worker would accept. Its fair share of all subscribers is capped at
   * `subscribers + capacity`.
   */
  readonly capacity: number
}

/**
 * The load of a node or worker, including how many of its subscribers use long polling. The remaining subscribers use
 * push connections.
 */
export interface MixedLoad extends Load {
  readonly polls: number
}

/**
 * How many long polls and how many push connections a node or worker should disconnect, so that their clients
 * reconnect elsewhere.
 */
export interface Moves {
  pushConnections: number
  polls: number
}

export const balancerLimits = {
  /**
   * Balancing begins when the skew (the largest relative deviation of a node from its fair share of subscribers)
   * exceeds `startSkew`, and continues until it falls below `stopSkew`. See `measureSkew`.
   */
  startSkew: 0.1,
  stopSkew: 0.05,
  /**
   * The tolerance of balancing: a node counts as balanced if its number of subscribers is within this distance of its
   * fair share.
   */
  slack: 3,
  /**
   * How long an imbalance must last before a node acts on it. The subscriber counts that other nodes report can be a
   * few seconds old, so a short imbalance may not be real.
   */
  debounceMs: 4000,
  /**
   * How long balancing pauses after a node has joined or left. In a rolling restart, the next node is about to
   * disconnect its clients, which changes the load again.
   */
  afterChangeMs: 10_000,
  /**
   * The threshold for a reconnect storm: the number of subscribers that the whole cluster gains in one second. Above
   * it, balancing pauses, because moving a client would add one more handshake, and the final load is not known yet.
   */
  stormGrowth: 100,
  /**
   * The duration of one balancing round, in which a node disconnects some subscribers and then checks where they went.
   * It is long enough for most clients to reconnect, and for their new nodes to report them.
   */
  roundMs: 6000,
  /**
   * The fraction of its subscribers that a node may move in one round: the initial value and its bounds. The fraction
   * triples after a round that has reduced the imbalance.
   */
  part: { first: 0.15, min: 0.005, max: 0.4 },
  /**
   * How long a node pauses balancing after a round of moving subscribers has failed to reduce the imbalance. The pause
   * triples with each failed round.
   */
  pauseMs: { first: 10_000, max: 300_000 },
  /**
   * The maximum number of subscribers of one kind (long polls or push connections) that are moved per second, for each
   * process that serves clients. A higher rate would delay the other clients of the receiving nodes.
   */
  movesPerSecond: 200,
  /**
   * A long-term cap on moves: a node may move at most `shares` times its fair number of subscribers, and its count of
   * past moves halves every `halfLifeMs`. Without the cap, an attacker could shift many connections from node to node,
   * and so force other clients to reconnect endlessly.
   */
  allowance: { shares: 4, halfLifeMs: 600_000 },
  /** After the load has been even for this long, a node resets its back-off. */
  forgetMs: 60_000,
}

const countAll = (loads: readonly Load[]): number => loads.reduce((sum, { subscribers }) => sum + subscribers, 0)

const capacityOf = ({ subscribers, capacity }: Load): number => subscribers + capacity

/**
 * Returns how many subscribers the given node would have if `total` were divided among `loads` by weight. A node whose
 * capacity is below its share gets as many subscribers as it can hold, and the other nodes divide the rest (max-min
 * fairness).
 */
const shareOf = (own: Load, loads: readonly Load[], total = countAll(loads)): number => {
  const totalWeight = loads.reduce((sum, load) => sum + load.weight, 0)
  const perWeight = total / totalWeight
  const limited = loads.find((load) => capacityOf(load) < perWeight * load.weight)
  if (!limited || limited.id === own.id) return Math.min(capacityOf(own), perWeight * own.weight)
  const others = loads.toSpliced(loads.indexOf(limited), 1)
  return shareOf(own, others, total - capacityOf(limited))
}

/**
 * Returns the imbalance of the cluster: the largest difference between any node's subscriber count and its fair share,
 * as a fraction of that share.
 */
export const measureSkew = (loads: readonly Load[], slack = balancerLimits.slack): number =>
  loads.reduce((skew, load) => {
    const share = shareOf(load, loads)
    const difference = Math.abs(load.subscribers - share)
    return difference > slack ? Math.max(skew, difference / share) : skew
  }, 0)

/**
 * Measures whether moving subscribers has helped. Returns how many subscribers the underloaded nodes have gained since
 * the snapshot `before`, minus the gain that is explained by growth of the cluster's total.
 */
const measureGain = (before: readonly Load[], loads: readonly Load[]): number => {
  // If the total number of subscribers has dropped, count its growth as zero. The total drops while moved clients are
  // still reconnecting. The growth is subtracted from the underloaded nodes' gain, so a negative value would inflate
  // that gain.
  const growth = Math.max(0, countAll(loads) - countAll(before))
  const underloadedBefore = before.filter((load) => load.subscribers < shareOf(load, before))
  const underloadedNow = loads.filter(({ id }) => underloadedBefore.some((load) => load.id === id))
  const gain = countAll(underloadedNow) - countAll(underloadedBefore)
  const gainFromGrowth = underloadedBefore.reduce((sum, load) => sum + shareOf(load, before, growth), 0)
  return gain - gainFromGrowth
}

interface Round {
  readonly endMs: number
  /**
   * The loads of all nodes when this round of moves began. They are used to judge whether the round has reduced the
   * imbalance.
   */
  readonly loads: readonly Load[]
  readonly budget: number
  moved: number
}

const pushConnectionsOf = (load: MixedLoad): Load => ({ ...load, subscribers: load.subscribers - load.polls })
const pollsOf = (load: MixedLoad): Load => ({ ...load, subscribers: load.polls })

/**
 * Balances push connections and long polls separately, because their costs are not comparable: a long poll costs a
 * whole request for each message, and nothing on a quiet channel. A node that has its fair share of both kinds has its
 * fair share of the work.
 */
export class MixedBalancer {
  readonly #pushConnections = new Balancer()
  readonly #polls = new Balancer()

  /** Returns how many subscribers the node or worker `own` should move in this second. `loads` must include `own`. */
  check(own: MixedLoad, loads: readonly MixedLoad[], nowMs: number): Moves {
    return {
      pushConnections: this.#pushConnections.check(pushConnectionsOf(own), loads.map(pushConnectionsOf), nowMs),
      polls: this.#polls.check(pollsOf(own), loads.map(pollsOf), nowMs),
    }
  }
}

/**
 * Decides how many subscribers of one kind (long polls or push connections) a node or worker should move to other nodes
 * or workers.
 */
export class Balancer {
  #ids = ''
  #isUnbalanced = false
  /** The last time at which the load was balanced. */
  #balancedMs = 0
  /** The last time at which the load was unbalanced. */
  #unbalancedMs = 0
  #round: Round | undefined
  #movedFraction = 0
  #pauseMs = 0
  #pausedUntilMs = 0
  /**
   * The number of subscribers that this node has recently moved, which `balancerLimits.allowance` caps. It decays over
   * time, and is reset when a node joins or leaves.
   */
  #spent = 0
  /**
   * The recent peak of the total number of subscribers across all nodes. Moved clients that reconnect only bring the
   * total back to this peak, so they are not mistaken for a reconnect storm.
   */
  #peak = 0

  /** Returns how many subscribers the node or worker `own` should move in this second. `loads` must include `own`. */
  check(own: Load, loads: readonly Load[], nowMs: number): number {
    const { debounceMs, roundMs, movesPerSecond, allowance } = balancerLimits
    this.#observeCluster(loads, nowMs)
    if (this.#round && nowMs >= this.#round.endMs) this.#finishRound(this.#round, loads, nowMs)
    this.#observeSkew(loads, nowMs)

    const share = shareOf(own, loads)
    const excess = own.subscribers - share
    const mustWait = nowMs < this.#balancedMs + debounceMs || nowMs < this.#pausedUntilMs
    const isAllowanceSpent = this.#spent >= allowance.shares * share
    if (excess < 1 || mustWait || isAllowanceSpent) return 0

    this.#round ??= {
      endMs: nowMs + roundMs,
      loads,
      budget: Math.ceil(own.subscribers * this.#movedFraction),
      moved: 0,
    }
    const { budget, moved } = this.#round
    const budgetPerSecond = (budget * 1000) / roundMs
    // Per second, move at most a third of the subscribers that this node has above its fair share. That excess is only
    // an estimate, because clients moved in the last few seconds do not appear in the other nodes' counts yet.
    const count = Math.ceil(Math.min(excess / 3, budgetPerSecond, budget - moved, movesPerSecond * own.weight))
    this.#round.moved += count
    this.#spent += count
    return count
  }

  /** Pauses balancing after a node has joined or left, and during a reconnect storm. */
  #observeCluster(loads: readonly Load[], nowMs: number): void {
    const { afterChangeMs, stormGrowth, debounceMs, forgetMs, allowance } = balancerLimits
    const ids = String(loads.map(({ id }) => id).sort())
    const haveNodesChanged = ids !== this.#ids
    if (haveNodesChanged) this.#pausedUntilMs = nowMs + afterChangeMs

    const total = countAll(loads)
    const isStorm = total > this.#peak + stormGrowth
    if (isStorm) this.#pausedUntilMs = Math.max(this.#pausedUntilMs, nowMs + debounceMs)

    if (haveNodesChanged) {
      this.#peak = total
      this.#spent = 0
    } else {
      this.#peak = Math.max(total, this.#peak - stormGrowth)
      this.#spent *= 0.5 ** (1000 / allowance.halfLifeMs)
    }

    const hasBeenEvenForLong = nowMs - this.#unbalancedMs > forgetMs
    if (haveNodesChanged || hasBeenEvenForLong) this.#reset(ids, nowMs)
  }

  /** Notes whether the load is uneven. Uneven load must fall below a lower threshold to count as even again. */
  #observeSkew(loads: readonly Load[], nowMs: number): void {
    const threshold = this.#isUnbalanced ? balancerLimits.stopSkew : balancerLimits.startSkew
    this.#isUnbalanced = measureSkew(loads) > threshold
    if (this.#isUnbalanced) this.#unbalancedMs = nowMs
    else this.#balancedMs = nowMs
  }

  /**
   * Resets the balancer's back-off, and the fraction of subscribers that it moves per round. It is called when the
   * routing of clients may have changed, for example after a node has joined.
   */
  #reset(ids: string, nowMs: number): void {
    this.#ids = ids
    this.#balancedMs = nowMs
    this.#unbalancedMs = nowMs
    this.#round = undefined
    this.#movedFraction = balancerLimits.part.first
    this.#pauseMs = balancerLimits.pauseMs.first
  }

  /**
   * Ends a round of moves. If it has reduced the imbalance, the next round may move more. Otherwise the balancer backs
   * off.
   */
  #finishRound({ loads: before, moved }: Round, loads: readonly Load[], nowMs: number): void {
    const { part, pauseMs } = balancerLimits
    this.#round = undefined
    // Count this round of rebalancing as a success if the underloaded nodes have gained at least 1/(4N) of the
    // disconnected clients, where N is the number of nodes. A round-robin proxy would send each node 1/N; the threshold
    // is lower because some clients are still reconnecting.
    const hasHelped = measureGain(before, loads) >= moved / (4 * loads.length)
    if (hasHelped) {
      this.#movedFraction = Math.min(part.max, this.#movedFraction * 3)
    } else {
      this.#movedFraction = Math.max(part.min, this.#movedFraction / 5)
      this.#pausedUntilMs = nowMs + this.#pauseMs
      this.#pauseMs = Math.min(pauseMs.max, this.#pauseMs * 3)
    }
  }
}
