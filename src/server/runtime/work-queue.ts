// Shares the time of the event loop among principals, so that one principal's expensive requests never delay other
// principals.
//
// Requests are handled immediately until they have used `immediateMs` in one turn (iteration) of the event loop.
// Further requests wait in this queue, as do the remaining parts of long tasks. Waiting principals are served by
// deficit round robin (Shreedhar and Varghese, 1995): each principal is charged the time that its work took, and a
// principal that has had more time than the others is skipped until they have caught up. A principal that waits alone
// gets all the time. The work of one principal runs in the order in which it was added. The node's own work, such as
// pings and deliveries, goes first, and gets more time once it is overdue. `fair-slices.ts` limits how much of
// that work one principal can cause.
//
// The queue also sheds load, based on queueing delay (Maurer, "Fail at Scale", ACM Queue, 2015). Only a principal that
// exceeds its fair share builds up a delay, so only that principal's requests are shed.
//
// Reading input takes time, too, before the node knows whose request it is. `ledger` records the input that has led to
// no useful work. The input of a client with a high balance is read only in this queue, at a low priority.
import { performance } from 'node:perf_hooks'
import { missing } from '../../shared/missing.js'
import { Ledger } from './ledger.js'
import { Queue } from './queue.js'
import { RoundRobinQueue } from './round-robin-queue.js'

type Work = () => void

/** A queued request that the node may reject instead of serving it. */
export interface Sheddable {
  /** True if the client has closed its side of the connection, so that it has probably given up. */
  readonly isAbandoned: boolean
  /** Rejects the request. The queue calls this instead of running the request's work. */
  shed(): void
}

interface Task {
  readonly work: Work
  readonly request: Sheddable | undefined
  readonly queuedMs: number
}

/** The limits of load shedding. */
export const sheddingDefaults = {
  /**
   * A request that has waited this long in the queue is rejected (load shedding). The time is long enough for a short
   * burst to be served, but less than half of the client libraries' 5 s timeout.
   */
  maxDelayMs: 2000,
  /**
   * A new subscriber or TLS handshake may wait longer, almost until the client libraries give up. A rejected client
   * would be back within a second, and the node would have to accept its connection again.
   */
  maxConnectDelayMs: 4500,
  /**
   * During overload, new requests from a principal are rejected on arrival if its oldest queued request has waited this
   * long. A queued request whose client has disconnected is also dropped after this time.
   */
  targetMs: 500,
  /** Ephemeral messages are refused as soon as their request has waited this long, so that they are shed first. */
  maxEphemeralDelayMs: 250,
  /**
   * The response to a request that is rejected on arrival is held back this long. A client that retries immediately
   * would otherwise use up the CPU time with rejections.
   */
  refusalDelayMs: 1000,
  /** The queue counts as overloaded for this long after it has shed a request. */
  overloadMs: 2000,
  /** The port counts as flooded if the kernel's accept queue has not been empty for this long. */
  floodMs: 2000,
  /** The reported queueing delay, `delayMs`, is the maximum over a window of this length. */
  windowMs: 5000,
  /**
   * A client is throttled while the CPU time that it has wasted exceeds `throttleMs`. That balance halves every
   * `halfLifeMs`, so a client may waste about 5% of a core without being throttled.
   */
  throttleMs: 100,
  halfLifeMs: 1000,
  /** The most connections of one throttled client that may wait for their turn. Further ones are shed immediately. */
  maxThrottled: 12_000,
}

/** The queued tasks of one principal, and how much CPU time it has used beyond its fair share. */
interface WorkAccount {
  readonly principal: string
  readonly tasks: Queue<Task> | RoundRobinQueue<Task>
  /**
   * How much more CPU time this principal has used than the others with queued work. It is skipped until they have
   * caught up.
   */
  debtMs: number
}

/** The quantum of the round robin: the CPU time that one principal gets before the next one's queued work runs. */
const quantumMs = 0.25

/**
 * The weight of the node's own work, such as pings and deliveries, relative to client requests. When both are queued,
 * its own work gets this many times as much CPU time as all clients together.
 */
const ownWeight = 3

/**
 * The node's own work is overdue once it has waited for `afterMs`. A client reconnects if its ping is 3 s late, and
 * that costs as much as twenty pings, so a node that fell behind would never catch up. Overdue work therefore runs
 * ahead of the usual time slice, for `sliceMs` or as long as sockets and timers have taken, if that is longer.
 * `maxSliceMs` keeps the turns short. A publish takes several of them, and its client gives up after 5 s.
 */
export const overdueLimits = { afterMs: 250, sliceMs: 100, maxSliceMs: 250 }

/**
 * Node.js accepts one connection in each turn of the event loop. While connections arrive, the queue therefore skips up
 * to `turns` turns in a row, within `ms` of the first one. Overdue work waits too, or a node that is late with its pings
 * would accept only a few connections a second, and no publisher could reach it. `ms` is shorter than the slice
 * that follows, or a node that is short of CPU time would do little but accept.
 */
export const skipLimits = { turns: 64, ms: 30 }

/**
 * The node has a backlog if connections are still arriving after the skipped turns, or if `subscribers` new subscribers
 * are queued. The queue then runs as long as sockets and timers have taken, from `minSliceMs` to `maxSliceMs`. The
 * messages that arrive during such a slice are replicated together, which leaves more CPU time for the backlog. In a
 * flood, the queue runs `floodWeight` times as long, because it would otherwise have time only to reject what the port
 * accepts.
 */
export const backlogLimits = { subscribers: 32, minSliceMs: 15, maxSliceMs: 100, floodWeight: 3 }

/**
 * The CPU time of throttled clients is multiplied by this factor, so together they get only a fraction of one user's
 * share. The factor also allows for the work that their input causes outside the queue, such as responses and new
 * connections.
 */
export const throttledWeight = 8

/** Requests that bypass the queue may take this many milliseconds in total in one turn of the event loop. */
export const immediateMs = 1

/**
 * Queued tasks normally get `turnMs` in each turn of the event loop. If socket and timer callbacks took longer than
 * that, the tasks get equally long so that they do not starve, but at most this multiple of `turnMs`.
 */
const maxStretch = 20

/**
 * The names of the accounts that are charged for CPU time that belongs to no single user or IP address. `node` is for
 * pings and deliveries. `connections` is for new subscribers, which may arrive in floods. `tasks` is for long tasks
 * that the `complete` method runs in slices. `throttled` is for the input of all throttled clients.
 */
const ownWork = { node: '\0node', connections: '\0connections', tasks: '\0tasks', throttled: '\0throttled' }

/**
 * A long task runs this many steps before the clock is read again, because reading the clock costs more than most
 * steps.
 */
const stepsPerCheck = 16

export class WorkQueue {
  readonly ledger: Ledger
  readonly #accounts = new Map<string, WorkAccount>()
  /**
   * The principals that have queued work, in the order in which they will be served. The one being served, `#current`,
   * is not included.
   */
  readonly #round = new Queue<WorkAccount>()
  #current: WorkAccount | undefined
  /**
   * The queue of the node's own tasks, such as pings and deliveries. It is scheduled separately from the round robin
   * among clients.
   */
  readonly #own: WorkAccount = { principal: ownWork.node, tasks: new Queue(), debtMs: 0 }
  readonly #throttled = new RoundRobinQueue<Task>()
  /** The principal whose queued task is running right now. */
  #running: string | undefined
  #waiting = 0
  /** How long the task that is running has waited in the queue. */
  #runningWaitedMs = 0
  #immediate: NodeJS.Immediate | undefined
  /** When the time slice of the current turn ends. See `isTurnOver`. */
  #untilMs: number | undefined
  /** How much of `immediateMs` the requests that bypass the queue have used. */
  #spentMs = 0
  /**
   * When the queue last stopped running tasks. The next run uses this to measure how long sockets and timers have taken
   * in between.
   */
  #pausedMs = 0
  /** The time that reading clients' input has taken outside the queue since `#pausedMs`. */
  #inputMs = 0
  #hasAccepted = false
  /** The number of consecutive event-loop turns in which queued work was skipped in order to accept connections. */
  #skippedTurns = 0
  /** When the first of those turns was skipped. */
  #skippingSinceMs = 0
  /** True if the latest new subscriber to be taken from the queue was sent a rejection. */
  #hasRejected = false
  /**
   * The time since which every turn of the event loop has accepted a connection. Infinity if the last turn accepted
   * none.
   */
  #acceptingSinceMs = Number.POSITIVE_INFINITY
  #overloadedUntilMs = 0
  #refusesSubscribersUntilMs = 0
  #longestWait = { ms: 0, untilMs: 0 }

  constructor(
    private readonly options: { readonly turnMs: number; readonly shedding: typeof sheddingDefaults },
    private readonly now = () => performance.now(),
  ) {
    this.ledger = new Ledger(options.shedding, now)
  }

  /** True if work is waiting. */
  get isBusy(): boolean {
    return this.#waiting > 0
  }

  /** True if the request that is being handled has waited too long for its ephemeral messages to be accepted. */
  get shedsEphemeral(): boolean {
    return this.#running !== undefined && this.#runningWaitedMs >= this.options.shedding.maxEphemeralDelayMs
  }

  /**
   * True if connections have arrived faster than the port accepts them for `floodMs`. The port then shortens the
   * kernel's accept queue, which drops the excess.
   */
  get isFlooded(): boolean {
    return this.now() - this.#acceptingSinceMs >= this.options.shedding.floodMs
  }

  /**
   * True if a subscriber that reconnected now might not get in, because the port is flooded or has shed a new
   * subscriber within the last `windowMs`.
   */
  get refusesSubscribers(): boolean {
    return this.isFlooded || this.now() < this.#refusesSubscribersUntilMs
  }

  /** True while queued work is skipped, so that the port accepts connections faster. See `recordAccept`. */
  get isAccepting(): boolean {
    return this.#skippedTurns > 0
  }

  /** True if the queue has shed a request within the last `overloadMs`. */
  get #isOverloaded(): boolean {
    return this.now() < this.#overloadedUntilMs
  }

  /** The queueing delay: the longest time that a task has waited within the last `windowMs`, in milliseconds. */
  get delayMs(): number {
    return this.now() < this.#longestWait.untilMs ? this.#longestWait.ms : 0
  }

  /**
   * True if the caller should yield, because work has run for `turnMs` in this turn of the event loop. The time counts
   * from when the queue began to run tasks or, outside the queue, from the first call of this method in the turn.
   */
  isTurnOver(): boolean {
    if (this.#untilMs === undefined) {
      this.#untilMs = this.now() + this.options.turnMs
      setImmediate(this.#endTurn)
    }
    return this.now() >= this.#untilMs
  }

  readonly #endTurn = (): void => {
    this.#untilMs = undefined
  }

  /**
   * Runs `work` immediately and returns true, if there is time left in this turn of the event loop. The time is charged
   * to the principal. If the result is false, the caller must queue the work with `defer`. `readMs` is the time that
   * reading the request has taken, which is charged in both cases.
   */
  tryNow(principal: string, work: Work, readMs = 0): boolean {
    const account = this.isBusy ? this.#accounts.get(principal) : undefined
    if (this.#running === undefined) this.#inputMs += readMs
    if (account && principal !== this.#running) account.debtMs += readMs

    // The queue is running this principal's task right now, and charges the time when that task ends.
    if (principal === this.#running) {
      work()
      return true
    }

    // Work must not overtake the queued work of the same principal.
    if (this.#spentMs >= immediateMs || account) return false

    const startMs = this.now()
    work()
    this.#spentMs += this.now() - startMs + readMs
    // Schedule a callback to reset the time budget for unqueued requests only when that budget is used up. Resetting
    // it in every turn of the event loop would cost a lightly loaded node an extra callback each time.
    if (this.#spentMs >= immediateMs) setImmediate(this.#refill)
    return true
  }

  readonly #refill = (): void => {
    this.#spentMs = 0
  }

  /**
   * Queues work. If it belongs to a `request` and waits too long, that request is shed and the work is dropped. Only
   * `deferThrottled` passes `client`, by which throttled clients take turns within their common account.
   */
  defer(work: Work, principal = ownWork.node, request?: Sheddable, client?: string): void {
    let account = principal === ownWork.node ? this.#own : this.#accounts.get(principal)
    if (!account) {
      const tasks = principal === ownWork.throttled ? this.#throttled : new Queue<Task>()
      account = { principal, tasks, debtMs: 0 }
      this.#accounts.set(principal, account)
      this.#round.enqueue(account)
    }
    account.tasks.enqueue({ work, request, queuedMs: this.now() }, client)
    this.#waiting++
    this.#schedule()
  }

  /** Records that a client has wasted CPU time. */
  charge(client: string, ms: number): void {
    this.ledger.charge(client, ms)
    if (this.#running === undefined) this.#inputMs += ms
  }

  /** True while the input of a throttled client may be read. */
  get isThrottledTurn(): boolean {
    return this.#running === ownWork.throttled
  }

  /** Queues the input of a throttled client. Such clients take turns with each other. */
  deferThrottled(work: Work, client: string, request?: Sheddable): void {
    if (request && this.#throttled.lengthOf(client) >= this.options.shedding.maxThrottled) request.shed()
    else this.defer(work, ownWork.throttled, request, client)
  }

  /** Makes sure that `#run` is called in the next turn of the event loop. */
  #schedule(): void {
    if (this.#immediate) return
    this.#pausedMs = this.now()
    this.#inputMs = 0
    this.#immediate = setImmediate(this.#run)
  }

  /**
   * True if a new request of this principal would wait so long that it would be shed anyway. The caller then rejects it
   * immediately, without buffering its body.
   */
  shouldReject(principal: string): boolean {
    const oldest = this.isBusy ? this.#accounts.get(principal)?.tasks.first : undefined
    if (!oldest || !this.#isOverloaded) return false
    const waitedMs = this.now() - oldest.queuedMs
    if (waitedMs < this.options.shedding.targetMs) return false
    this.#overloadedUntilMs = this.now() + this.options.shedding.overloadMs
    return true
  }

  /** Runs a long task in short slices, and resolves with its result. The task yields wherever it may be interrupted. */
  complete<Result>(task: Iterator<void, Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const runSlice = (): void => {
        const untilMs = this.now() + this.options.turnMs
        try {
          let step = task.next()
          for (let steps = 1; !step.done; steps++) {
            const isSliceOver = steps % stepsPerCheck === 0 && this.now() >= untilMs
            if (isSliceOver) break
            step = task.next()
          }
          if (step.done) resolve(step.value)
          else this.defer(runSlice, ownWork.tasks)
        } catch (error) {
          reject(error)
        }
      }
      this.defer(runSlice, ownWork.tasks)
    })
  }

  /**
   * Queues the first request of a new subscriber. All new subscribers together get the CPU share of a single user, so
   * that a reconnect storm cannot starve other clients.
   */
  deferConnection(work: Work, request?: Sheddable): void {
    this.defer(work, ownWork.connections, request)
  }

  /**
   * Records that the port has accepted a connection, which suggests that more are waiting. The queue then runs no tasks
   * in the next turn of the event loop, within `skipLimits`. Otherwise publishers and health checks would wait in the
   * kernel's accept queue, where the node can neither measure their delay nor prioritize them.
   */
  recordAccept(): void {
    this.#hasAccepted = true
    this.#schedule()
  }

  /**
   * Returns the account whose task runs next. The node's own work goes first, unless it has used more than its share.
   * Otherwise it is the next principal in the round robin whose debt is below one quantum.
   */
  #next(): WorkAccount | undefined {
    const own = this.#own
    if (this.#accounts.size === 0) own.debtMs = 0
    if (own.tasks.length > 0 && own.debtMs <= 0) return own

    // Skip the principals that have had more than their share. Each skip pays off one quantum of their debt.
    let account = this.#current ?? this.#round.dequeue()
    if (account && this.#round.length === 0) account.debtMs = 0
    while (account && account.debtMs >= quantumMs) {
      account.debtMs -= quantumMs
      this.#round.enqueue(account)
      account = this.#round.dequeue()
    }
    this.#current = account
    return account
  }

  /**
   * True if this task's request should be shed because it has waited too long. If its client has disconnected, the
   * limit is shorter, and during overload it is shed immediately. Tasks without a request are never shed.
   */
  #isLate({ request, queuedMs }: Task, nowMs: number): boolean {
    if (!request) return false
    const { maxDelayMs, maxConnectDelayMs, targetMs } = this.options.shedding
    const waitedMs = nowMs - queuedMs
    if (request.isAbandoned) return this.#isOverloaded || waitedMs >= targetMs
    return waitedMs >= (this.#running === ownWork.connections ? maxConnectDelayMs : maxDelayMs)
  }

  /**
   * Runs the next queued task of a principal, or sheds it if it has waited too long. Also updates the reported queueing
   * delay.
   *
   * Two queues are served newest first (adaptive LIFO), because the newest client is the furthest from its timeout: new
   * connections during overload, and the backlog of a throttled client. Such a backlog says nothing about the load of
   * the node, so it counts neither towards the queueing delay nor as overload.
   */
  #serve({ principal, tasks }: WorkAccount, nowMs: number): void {
    const oldest = tasks.first ?? missing()
    const waitedMs = nowMs - oldest.queuedMs
    const isLongestWait = waitedMs > this.#longestWait.ms || nowMs >= this.#longestWait.untilMs
    if (isLongestWait && !this.isThrottledTurn)
      this.#longestWait = { ms: waitedMs, untilMs: nowMs + this.options.shedding.windowMs }

    const isBacklog = this.isThrottledTurn && oldest.request !== undefined && waitedMs >= this.options.shedding.targetMs
    const isSubscriber = principal === ownWork.connections
    const isLifo = isBacklog || (isSubscriber && this.#isOverloaded)
    // A request that has waited too long is taken first, so that it is shed in time. But a new subscriber is served
    // between two rejections. Otherwise rejecting could take all the time, and a reconnect storm would never shrink.
    const mustServe = isSubscriber && this.#hasRejected
    const servesNewest = isLifo && (mustServe || !this.#isLate(oldest, nowMs))
    const task = tasks.dequeue(servesNewest) ?? missing()
    this.#runningWaitedMs = nowMs - task.queuedMs

    const isLate = this.#isLate(task, nowMs)
    if (isSubscriber) this.#hasRejected = isLate && !task.request?.isAbandoned
    if (isLate) {
      if (!this.isThrottledTurn) this.#overloadedUntilMs = nowMs + this.options.shedding.overloadMs
      if (isSubscriber) this.#refusesSubscribersUntilMs = nowMs + this.options.shedding.windowMs
      task.request?.shed()
    } else task.work()
  }

  /** Runs the next task of an account, and charges its duration to that account. Returns the time at which it ended. */
  #runTask(account: WorkAccount | undefined, startMs: number): number {
    const own = this.#own
    if (!account) return startMs

    this.#waiting--
    this.#running = account.principal
    try {
      this.#serve(account, startMs)
    } finally {
      this.#running = undefined
      if (account !== own && account.tasks.length === 0) {
        this.#accounts.delete(account.principal)
        this.#current = undefined
      }
    }

    const endMs = this.now()
    const elapsedMs = endMs - startMs
    const weight = account.principal === ownWork.throttled ? throttledWeight : 1
    account.debtMs += weight * elapsedMs
    // For each millisecond of a client's task, the node's own work may run for `ownWeight` milliseconds.
    if (account !== own) own.debtMs = Math.max(0, own.debtMs) - ownWeight * elapsedMs
    return endMs
  }

  /** Runs the node's own tasks that are overdue, within `overdueLimits`. Returns the time at which they ended. */
  #runOverdue(): number {
    const own = this.#own
    let nowMs = this.now()
    const sliceMs = Math.max(overdueLimits.sliceMs, nowMs - this.#pausedMs)
    const untilMs = nowMs + Math.min(sliceMs, overdueLimits.maxSliceMs)
    while (nowMs < untilMs) {
      const oldest = own.tasks.first
      if (!oldest || nowMs - oldest.queuedMs < overdueLimits.afterMs) break
      nowMs = this.#runTask(own, nowMs)
    }
    return nowMs
  }

  get #hasManySubscribers(): boolean {
    const count = this.#accounts.get(ownWork.connections)?.tasks.length ?? 0
    return count >= backlogLimits.subscribers
  }

  /**
   * Returns how long tasks may run, after sockets, timers and overdue tasks have taken `outsideMs`. That is normally
   * equally long. `isAccepting` is true if more connections may be pending in the kernel.
   */
  #computeSliceMs(outsideMs: number, isAccepting: boolean): number {
    const { floodWeight, minSliceMs, maxSliceMs } = backlogLimits
    const hasBacklog = isAccepting || this.#hasManySubscribers
    const weight = this.isFlooded ? floodWeight : 1
    const backlogMs = hasBacklog ? Math.max(weight * Math.min(outsideMs, maxSliceMs), minSliceMs) : 0

    // Raise the limit of the slice by the time that reading input has taken. Otherwise a crowd of clients that are each
    // too light to be throttled would starve the queue. That time counts twice, because reading is only half of what
    // such clients cost.
    const { turnMs } = this.options
    const usualMs = Math.min(outsideMs, maxStretch * turnMs + 2 * this.#inputMs)
    return Math.max(turnMs, usualMs, backlogMs)
  }

  /** Runs queued tasks for one time slice. It is called once in each turn of the event loop while there is work. */
  readonly #run = (): void => {
    // Schedule the next turn first, so that an exception in one task does not stop the others.
    this.#immediate = setImmediate(this.#run)

    let nowMs = this.now()
    const hasAccepted = this.#hasAccepted
    this.#hasAccepted = false
    this.#acceptingSinceMs = hasAccepted ? Math.min(this.#acceptingSinceMs, nowMs) : Number.POSITIVE_INFINITY

    if (this.#skippedTurns === 0) this.#skippingSinceMs = nowMs
    const maySkip = this.#skippedTurns < skipLimits.turns && nowMs - this.#skippingSinceMs < skipLimits.ms
    // In a flood, further subscribers would only give up in the queue, and accepting each costs half of serving it.
    const hasEnough = this.#hasManySubscribers && this.isFlooded
    const skips = hasAccepted && maySkip && !hasEnough
    this.#skippedTurns = skips ? this.#skippedTurns + 1 : 0
    if (skips) return

    nowMs = this.#runOverdue()
    const untilMs = nowMs + this.#computeSliceMs(nowMs - this.#pausedMs, hasAccepted)
    this.#untilMs = nowMs + this.options.turnMs
    try {
      do nowMs = this.#runTask(this.#next(), nowMs)
      while (this.isBusy && nowMs < untilMs)
    } finally {
      this.#untilMs = undefined
      this.#pausedMs = nowMs
      this.#inputMs = 0
    }

    if (this.isBusy || hasAccepted) return
    clearImmediate(this.#immediate)
    this.#immediate = undefined
  }
}
