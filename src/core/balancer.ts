// The algorithm that spreads subscribers evenly over the nodes of a cluster, and over the workers of a node.
//
// A client can resume at any node, so an overloaded node "moves" subscribers simply by closing their connections. It
// cannot choose where they reconnect: a proxy or the client library decides. So it moves them in rounds, and checks
// after each round that the less loaded nodes have gained subscribers. If they have not, the clients are coming
// straight back, and the node backs off. `node/monitor.ts` and `node/workers.ts` run the algorithm once a second.

/** The load of a node, or of a worker. */
export interface Load {
  readonly id: string
  readonly subscribers: number
  /**
   * The capacity of this node or worker. Its fair share of all subscribers is proportional to the weight, which must be
   * positive.
   */
  readonly weight: number
  /** How many more subscribers this node or worker would accept. Its share is capped at `subscribers + capacity`. */
  readonly capacity: number
}

/**
 * The load of a node or worker, including how many of its subscribers use long polling. The remaining subscribers use
 * streaming connections.
 */
export interface MixedLoad extends Load {
  readonly polls: number
}

/**
 * How many long polls and how many streaming connections a node or worker should disconnect, so that their clients
 * reconnect elsewhere.
 */
export interface Moves {
  streams: number
  polls: number
}

export const balancerLimits = {
  /**
   * Balancing begins when the skew exceeds `startSkew`, and continues until it falls below `stopSkew`. See
   * `measureSkew`.
   */
  startSkew: 0.1,
  stopSkew: 0.05,
  /** A node counts as balanced if its number of subscribers differs from its fair share by no more than this. */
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
   * If the nodes together gain more subscribers than this in a second, clients are reconnecting in a storm. Balancing
   * then waits, because each move would be one more handshake, and the final load is not known yet.
   */
  stormGrowth: 100,
  /**
   * The length of one round of moves: long enough for most clients to reconnect, and for their new nodes to report
   * them.
   */
  roundMs: 6000,
  /**
   * The fraction of its subscribers that a node may move in one round: the initial value and its bounds. The fraction
   * triples after a round that has reduced the imbalance.
   */
  part: { first: 0.15, min: 0.005, max: 0.4 },
  /** How long a node pauses after a round that has not reduced the skew. The pause triples with each such round. */
  pauseMs: { first: 10_000, max: 300_000 },
  /**
   * The maximum number of subscribers of one kind (polls or streams) that are moved per second, for each process that
   * serves clients. A higher rate would delay the other clients of the receiving nodes.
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
  const perWeight = total / loads.reduce((sum, load) => sum + load.weight, 0)
  const small = loads.find((load) => capacityOf(load) < perWeight * load.weight)
  if (!small || small.id === own.id) return Math.min(capacityOf(own), perWeight * own.weight)
  return shareOf(own, loads.toSpliced(loads.indexOf(small), 1), total - capacityOf(small))
}

/** Returns the largest difference between a node's subscribers and its share, as a fraction of that share. */
export const measureSkew = (loads: readonly Load[], slack = balancerLimits.slack): number =>
  loads.reduce((skew, load) => {
    const share = shareOf(load, loads)
    const difference = Math.abs(load.subscribers - share)
    return difference > slack ? Math.max(skew, difference / share) : skew
  }, 0)

/**
 * Measures whether a round has helped. Returns how many subscribers the underloaded nodes have gained since `before`,
 * not counting their part of any growth in the total.
 */
const measureGain = (before: readonly Load[], loads: readonly Load[]): number => {
  // Treat a drop in the total as zero growth. The total drops while moved clients are still reconnecting, and
  // subtracting a negative growth would look like a gain.
  const growth = Math.max(0, countAll(loads) - countAll(before))
  const emptier = before.filter((load) => load.subscribers < shareOf(load, before))
  const now = loads.filter(({ id }) => emptier.some((load) => load.id === id))
  return countAll(now) - countAll(emptier) - emptier.reduce((sum, load) => sum + shareOf(load, before, growth), 0)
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

const streamsOf = (load: MixedLoad): Load => ({ ...load, subscribers: load.subscribers - load.polls })
const pollsOf = (load: MixedLoad): Load => ({ ...load, subscribers: load.polls })

/**
 * Balances streaming connections and long polls separately, because their costs are not comparable: a long poll costs a
 * whole request for each message, and nothing on a quiet channel. A node that has its fair share of both kinds has its
 * fair share of the work.
 */
export class MixedBalancer {
  readonly #streams = new Balancer()
  readonly #polls = new Balancer()

  /** Returns how many subscribers the node or worker `own` should move in this second. `loads` must include `own`. */
  check(own: MixedLoad, loads: readonly MixedLoad[], nowMs: number): Moves {
    return {
      streams: this.#streams.check(streamsOf(own), loads.map(streamsOf), nowMs),
      polls: this.#polls.check(pollsOf(own), loads.map(pollsOf), nowMs),
    }
  }
}

/**
 * Decides how many subscribers of one kind (polls or streams) a node or worker should move to other nodes or workers.
 */
export class Balancer {
  #ids = ''
  #isUneven = false
  /** The last time at which the load was balanced. The next field is the last time at which it was unbalanced. */
  #evenMs = 0
  #unevenMs = 0
  #round: Round | undefined
  #part = 0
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
    const { startSkew, stopSkew, debounceMs, roundMs, movesPerSecond, forgetMs, allowance } = balancerLimits
    const ids = String(loads.map(({ id }) => id).sort())
    if (ids !== this.#ids) this.#pausedUntilMs = nowMs + balancerLimits.afterChangeMs
    const [total, { stormGrowth }] = [countAll(loads), balancerLimits]
    if (total > this.#peak + stormGrowth) this.#pausedUntilMs = Math.max(this.#pausedUntilMs, nowMs + debounceMs)
    this.#peak = ids === this.#ids ? Math.max(total, this.#peak - stormGrowth) : total
    this.#spent *= ids === this.#ids ? 0.5 ** (1000 / allowance.halfLifeMs) : 0
    if (ids !== this.#ids || nowMs - this.#unevenMs > forgetMs) this.#reset(ids, nowMs)
    if (this.#round && nowMs >= this.#round.endMs) this.#judge(this.#round, loads, nowMs)
    this.#isUneven = measureSkew(loads) > (this.#isUneven ? stopSkew : startSkew)
    if (this.#isUneven) this.#unevenMs = nowMs
    else this.#evenMs = nowMs
    const excess = own.subscribers - shareOf(own, loads)
    if (excess < 1 || nowMs < Math.max(this.#evenMs + debounceMs, this.#pausedUntilMs)) return 0
    if (this.#spent >= allowance.shares * shareOf(own, loads)) return 0
    this.#round ??= { endMs: nowMs + roundMs, loads, budget: Math.ceil(own.subscribers * this.#part), moved: 0 }
    const { budget, moved } = this.#round
    // Move at most a third of the excess per second. Clients that were moved in the last few seconds do not appear in
    // the other nodes' counts yet, so the excess is only an estimate.
    const count = Math.ceil(
      Math.min(excess / 3, (budget * 1000) / roundMs, budget - moved, movesPerSecond * own.weight),
    )
    this.#round.moved += count
    this.#spent += count
    return count
  }

  /**
   * Resets the back-off and the size of rounds, because the way in which clients are routed may have changed, as when a
   * node has joined.
   */
  #reset(ids: string, nowMs: number): void {
    this.#ids = ids
    this.#evenMs = nowMs
    this.#unevenMs = nowMs
    this.#round = undefined
    this.#part = balancerLimits.part.first
    this.#pauseMs = balancerLimits.pauseMs.first
  }

  #judge({ loads: before, moved }: Round, loads: readonly Load[], nowMs: number): void {
    const { part, pauseMs } = balancerLimits
    this.#round = undefined
    // Count the round as a success if the underloaded nodes have gained at least 1/(4N) of the moved clients, for N
    // nodes. A round-robin proxy would give such a node 1/N, but some clients are still reconnecting.
    if (measureGain(before, loads) >= moved / (4 * loads.length)) this.#part = Math.min(part.max, this.#part * 3)
    else {
      this.#part = Math.max(part.min, this.#part / 5)
      this.#pausedUntilMs = nowMs + this.#pauseMs
      this.#pauseMs = Math.min(pauseMs.max, this.#pauseMs * 3)
    }
  }
}
