// Applies the rows of one transaction, in their order, and records what has become of each.
import {
  findDefect,
  judge,
  type Request,
  type Response,
  type RowLimits,
  type Run,
  splitIntoRuns,
  toRequest,
  type Verdict,
} from './requests.js'
import type { RefusedRow, Row } from './table.js'

export const batchLimits = {
  /** No request begins later than this. The rows that are done must be deleted long before their keys expire. */
  applyMs: 2000,
}

export interface BatchContext extends RowLimits {
  /** Sends these requests at the same time, and resolves with their responses. */
  send(requests: readonly Request[]): Promise<readonly Response[]>
}

export class Batch {
  readonly applied: Row[] = []
  readonly refused: RefusedRow[] = []
  /** The first row that must be retried. No later run has been sent. */
  blocked: RefusedRow | undefined
  readonly #endMs = performance.now() + batchLimits.applyMs

  constructor(private readonly context: BatchContext) {}

  /** Rows that end up in none of the three results stay pending. */
  async apply(rows: readonly Row[]): Promise<void> {
    for (const run of splitIntoRuns(rows)) await this.#applyRun(run)
  }

  async #applyRun(run: Run): Promise<void> {
    if (this.blocked || performance.now() > this.#endMs) return
    if (run[0].action === 'revoke') return await this.#remove(run)

    const verdict = await this.#send(run)
    if (verdict.type !== 'refused' || run.length === 1) return this.#record(run, verdict)

    // A request is refused as a whole, so halve it until the cause stands alone.
    const half = Math.ceil(run.length / 2)
    await this.apply(run.slice(0, half))
    await this.apply(run.slice(half))
  }

  async #send(run: Run): Promise<Verdict> {
    const defect = run.map((row) => findDefect(row, this.context)).find(Boolean)
    if (defect) return { type: 'refused', reason: defect }
    const [response] = await this.context.send([toRequest(run)])
    return judge(run[0], response as Response)
  }

  async #remove(run: Run): Promise<void> {
    const responses = await this.context.send(run.map((row) => toRequest([row])))
    for (const [i, row] of run.entries()) this.#record([row], judge(row, responses[i] as Response))
  }

  #record(run: Run, verdict: Verdict): void {
    if (verdict.type === 'applied') this.applied.push(...run)
    else if (verdict.type === 'refused') this.refused.push({ row: run[0], reason: verdict.reason })
    else this.blocked ??= { row: run[0], reason: verdict.reason }
  }
}
