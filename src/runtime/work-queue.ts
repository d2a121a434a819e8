// Shares the time of the event loop among payers (users or addresses), so that one payer's expensive requests never
// hold up the others.
//
// Requests are handled immediately until they have used `immediateMs` in one turn of the loop. Further requests wait in
// this queue, as do the remaining parts of long tasks. Waiting payers are served by deficit round robin (Shreedhar and
// Varghese, 1995): each payer is charged the time that its work took, and a payer that has had more time than the
// others is skipped until they have caught up. A payer that waits alone gets all the time. The work of one payer runs
// in the order in which it was added.
import { performance } from 'node:perf_hooks'
import { Queue } from './queue.js'

type Work = () => void

/** One payer's waiting work, and the time that the payer owes. */
interface WorkAccount {
  readonly payer: string
  readonly tasks: Queue<Work>
  /** How much more time this payer has used than the other waiting payers. */
  debtMs: number
}

/** The CPU time that each waiting payer gets before it is the next payer's turn. */
const quantumMs = 0.25

/** Requests that bypass the queue may take this many milliseconds in total in one turn of the event loop. */
export const immediateMs = 1

/**
 * The largest factor by which the time for queued work in one event-loop turn may exceed `turnMs`. The time is extended
 * to match what sockets and timers took, so that queued work cannot starve.
 */
const stretchMax = 20

/**
 * The names of pseudo-payers, which are charged for work that no client has caused. `node` is for internal work such as
 * timeouts. `connections` is for opening new connections, which may arrive in floods. `tasks` is for the long tasks of
 * `complete`.
 */
const ownWork = { node: '\0node', connections: '\0connections', tasks: '\0tasks' }

/** A long task takes this many steps between two looks at the clock, which costs more than most steps. */
const stepsPerCheck = 16

export class WorkQueue {
  readonly #accounts = new Map<string, WorkAccount>()
  /**
   * The payers that have work waiting, in the order in which they will be served. The one being served, `#current`, is
   * not included.
   */
  readonly #round = new Queue<WorkAccount>()
  #current: WorkAccount | undefined
  /** The payer whose queued work is running right now. */
  #running: string | undefined
  #waiting = 0
  #immediate: NodeJS.Immediate | undefined
  #untilMs: number | undefined
  #spentMs = 0
  /**
   * When the queue's last run ended, if it left work waiting. The next run uses this to measure how long other events
   * took in between.
   */
  #endedMs = Number.POSITIVE_INFINITY

  constructor(
    private readonly options: { readonly turnMs: number },
    private readonly now = () => performance.now(),
  ) {}

  /** True if work is waiting. */
  get isBusy(): boolean {
    return this.#waiting > 0
  }

  /** Returns the time at which the work of this event-loop turn should end. */
  untilMs(): number {
    if (this.#untilMs === undefined) {
      this.#untilMs = this.now() + this.options.turnMs
      setImmediate(this.#endTurn)
    }
    return this.#untilMs
  }

  readonly #endTurn = (): void => {
    this.#untilMs = undefined
  }

  /** True if the caller should defer the rest of its work. */
  shouldYield(untilMs: number): boolean {
    return this.isBusy || this.isPast(untilMs)
  }

  isPast(untilMs: number): boolean {
    return this.now() >= untilMs
  }

  /**
   * Runs a payer's work immediately and returns true, if there is time left in this turn of the event loop. If it
   * returns false, the caller must pass the work to `defer`.
   */
  tryNow(payer: string, work: Work): boolean {
    if (payer === this.#running) work()
    else if (this.#spentMs >= immediateMs || (this.isBusy && this.#accounts.has(payer))) return false
    else {
      const startMs = this.now()
      work()
      this.#spentMs += this.now() - startMs
      // Schedule a reset of the time budget only once it is used up. Resetting it in every turn of the event loop would
      // cost a lightly loaded node an extra callback each time.
      if (this.#spentMs >= immediateMs) setImmediate(this.#refill)
    }
    return true
  }

  readonly #refill = (): void => {
    this.#spentMs = 0
  }

  defer(work: Work, payer = ownWork.node): void {
    let account = this.#accounts.get(payer)
    if (!account) {
      account = { payer, tasks: new Queue(), debtMs: 0 }
      this.#accounts.set(payer, account)
      this.#round.add(account)
    }
    account.tasks.add(work)
    this.#waiting++
    this.#immediate ??= setImmediate(this.#run)
  }

  /** Runs a long task in short slices, and resolves with its result. The task yields wherever it may be interrupted. */
  complete<Result>(task: Iterator<void, Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const runSlice = (): void => {
        const untilMs = this.now() + this.options.turnMs
        try {
          let step = task.next()
          for (let i = 1; !step.done && (i % stepsPerCheck > 0 || !this.isPast(untilMs)); i++) step = task.next()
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
   * Queues the work of opening a new connection. For fair scheduling, all new connections together count as one payer.
   */
  deferConnection(work: Work): void {
    this.defer(work, ownWork.connections)
  }

  /** Returns the account that is served next. */
  #next(): WorkAccount | undefined {
    let account = this.#current ?? this.#round.take()
    if (account && this.#round.length === 0) account.debtMs = 0
    while (account && account.debtMs >= quantumMs) {
      account.debtMs -= quantumMs
      this.#round.add(account)
      account = this.#round.take()
    }
    this.#current = account
    return account
  }

  /** Runs one task, and returns the time at which it ended. */
  #runTask(startMs: number): number {
    const account = this.#next()
    if (!account) return startMs
    this.#waiting--
    this.#running = account.payer
    try {
      account.tasks.take()?.()
    } finally {
      this.#running = undefined
      if (account.tasks.length === 0) {
        this.#accounts.delete(account.payer)
        this.#current = undefined
      }
    }
    const endMs = this.now()
    account.debtMs += endMs - startMs
    return endMs
  }

  readonly #run = (): void => {
    const { turnMs } = this.options
    let nowMs = this.now()
    const untilMs = nowMs + Math.max(turnMs, Math.min(nowMs - this.#endedMs, stretchMax * turnMs))
    this.#untilMs = nowMs + turnMs
    // Schedule the next turn first, so that an exception in one task does not stop the others.
    this.#immediate = setImmediate(this.#run)
    try {
      do nowMs = this.#runTask(nowMs)
      while (this.isBusy && nowMs < untilMs)
    } finally {
      this.#untilMs = undefined
      this.#endedMs = this.isBusy ? nowMs : Number.POSITIVE_INFINITY
    }
    if (this.isBusy) return
    clearImmediate(this.#immediate)
    this.#immediate = undefined
  }
}
