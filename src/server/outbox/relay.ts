// Relays the table `outbox` of the database that `--outbox` names. README.md has the rules.
import { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { CounterValues, GaugeValues } from '../../core/metric-names.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { NodeHandle } from '../http/node-handle.js'
import { random } from '../runtime/clock.js'
import { computeReconnectMs } from '../runtime/postgres.js'
import { Batch } from './batch.js'
import type { Request, Response, RowLimits } from './requests.js'
import { type Backlog, OutboxTable, tableLimits } from './table.js'

export const relayLimits = {
  /** The pause of a node that has not got the lock, or whose first row must be retried. */
  standbyMs: 500,
  /** The interval at which PostgreSQL looks for rows while some have come in the last `activeMs`, and otherwise. */
  intervalMs: { active: 1, idle: 10 },
  activeMs: 5000,
  /** The interval at which each node counts the backlog. */
  countMs: 5000,
}

export interface RelayContext extends RowLimits {
  readonly url: string
  readonly node: Pick<NodeHandle, 'ready' | 'report'>
  /** Passes a request to this node's own routes. */
  post(request: Request): Promise<Response>
}

interface Failure {
  readonly reason: string
  /** The id of the row that blocks the relay. Undefined if the database has failed. */
  readonly id?: string
}

export class OutboxRelay {
  readonly #closed = new AbortController()
  readonly #ended: Promise<void>
  #socket: Socket | undefined
  #failure: Failure | undefined
  /** The number of connections that have failed in a row. */
  #losses = 0
  #hasLock = false
  #backlog: Backlog | undefined
  #countedMs = Number.NEGATIVE_INFINITY
  #lastRowMs = Number.NEGATIVE_INFINITY
  #relayed = 0
  #refused = 0

  constructor(private readonly context: RelayContext) {
    this.#ended = this.#run()
  }

  /** The warning for `carillon doctor`. It names no channel or user, because the admin port shows it to everyone. */
  get failure(): string | undefined {
    if (!this.#failure) return undefined
    const { reason, id } = this.#failure
    if (id === undefined) return `the database of --outbox fails (${reason}): see docs/integrations/outbox.md`
    return `row ${id} of the outbox blocks all later rows (${reason})`
  }

  get counters(): CounterValues {
    return { outbox_relayed: this.#relayed, outbox_refused: this.#refused }
  }

  get gauges(): GaugeValues {
    const state: GaugeValues = { outbox_relay: Number(this.#hasLock), outbox_failing: Number(Boolean(this.#failure)) }
    if (!this.#backlog) return state
    return { ...state, outbox_pending: this.#backlog.pending, outbox_marked: this.#backlog.marked }
  }

  /** Waits up to `graceMs` for the current transaction, so that the next relay need not repeat its rows. */
  async close(graceMs: number): Promise<void> {
    this.#closed.abort()
    await Promise.race([this.#ended, sleep(graceMs, undefined, { ref: false })])
    this.#socket?.destroy()
  }

  get #isClosed(): boolean {
    return this.#closed.signal.aborted
  }

  async #run(): Promise<void> {
    while (!this.#isClosed) {
      this.#socket = new Socket()
      try {
        const table = await OutboxTable.connect(this.context.url, this.#socket)
        while (!this.#isClosed) await this.#takeTurn(table)
      } catch (error) {
        // If the host has several addresses, the error has only a code, and no message.
        if (!this.#isClosed) this.#setFailure({ reason: getErrorMessage(error) || `${Object(error).code}` })
      }

      this.#socket.destroy()
      this.#hasLock = false
      this.#backlog = undefined
      await this.#pause(computeReconnectMs(tableLimits, this.#losses, random))
      this.#losses++
    }
  }

  async #takeTurn(table: OutboxTable): Promise<void> {
    const isCountDue = !this.#backlog || performance.now() - this.#countedMs >= relayLimits.countMs
    if (isCountDue) await this.#count(table)

    const batch = this.context.node.ready ? await this.#relayBatch(table) : undefined
    // A stopping node refuses requests, which is no failure.
    if (this.#isClosed) return
    this.#hasLock = batch !== undefined
    this.#losses = 0
    if (batch?.blocked) this.#setFailure({ id: batch.blocked.row.id, reason: batch.blocked.reason })
    else if (batch || this.#failure?.id === undefined) this.#setFailure(undefined)

    if (!batch || batch.blocked) await this.#pause(relayLimits.standbyMs)
  }

  async #count(table: OutboxTable): Promise<void> {
    this.#backlog = await table.count()
    this.#countedMs = performance.now()
    // Another node may have got past the row at which this node was blocked.
    const id = this.#failure?.id
    if (id !== undefined && id !== this.#backlog.firstId) this.#setFailure(undefined)
  }

  /** Runs one transaction. Resolves with undefined if another node has the lock. */
  async #relayBatch(table: OutboxTable): Promise<Batch | undefined> {
    const { maxMessageBytes, rules, post } = this.context
    const isActive = performance.now() - this.#lastRowMs < relayLimits.activeMs
    const rows = await table.read(relayLimits.intervalMs[isActive ? 'active' : 'idle'], maxMessageBytes)
    if (rows?.length) this.#lastRowMs = performance.now()

    const send = (requests: readonly Request[]) => table.whileLocked(() => Promise.all(requests.map(post)))
    const batch = new Batch({ maxMessageBytes, rules, send })
    await batch.apply(rows ?? [])
    await table.commit(batch.applied, batch.refused)
    this.#record(batch)
    return rows && batch
  }

  #record({ applied, refused }: Batch): void {
    this.#relayed += applied.length
    this.#refused += refused.length
    const [first] = refused
    if (!first) return
    const { id, tenant, channel } = first.row
    const detail = { rows: refused.length, row: id, tenant, channel: channel ?? undefined, reason: first.reason }
    this.context.node.report({ event: 'outbox_refused', detail })
  }

  /** Logs when the relay begins to fail, when the cause changes, and when it works again. */
  #setFailure(failure: Failure | undefined): void {
    const { node } = this.context
    const isNew = failure && (failure.reason !== this.#failure?.reason || failure.id !== this.#failure.id)
    if (isNew) node.report({ event: 'outbox_failed', detail: { row: failure.id, reason: failure.reason } })
    if (!failure && this.#failure) node.report({ event: 'outbox_resumed' })
    this.#failure = failure
  }

  #pause(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: this.#closed.signal }).catch(() => {})
  }
}
