// A slow database with one chat. Each query takes effect at a random moment, and its result takes its time, too. Like
// PostgreSQL's `jsonb`, it returns the keys of an object in another order.

import type { UIMessage } from 'ai'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { Clock, Process } from '../clock.js'

export interface Row {
  readonly messages: UIMessage[]
  readonly version: number
}

const reverseKeys = (_key: string, value: unknown): unknown => {
  const isObject = typeof value === 'object' && value !== null && !Array.isArray(value)
  return isObject ? Object.fromEntries(Object.entries(value).reverse()) : value
}

export class Database {
  /** The share of queries that fail. Half of the failing writes have taken effect. */
  errorRate = 0
  isDown = false
  #json: string | undefined
  #version = 0

  constructor(
    private readonly clock: Clock,
    private readonly prng: Prng,
    /** Is called with each change that the route saves. */
    private readonly onSave: (before: readonly UIMessage[], after: readonly UIMessage[], by: Process) => void,
  ) {}

  get row(): Row | undefined {
    return this.#json === undefined ? undefined : { messages: JSON.parse(this.#json), version: this.#version }
  }

  get messages(): UIMessage[] {
    return this.row?.messages ?? []
  }

  /** Replaces the messages unconditionally, as the application does. Without messages, deletes the row. */
  write(messages: readonly UIMessage[] | undefined): void {
    this.#json = JSON.stringify(messages, reverseKeys)
    this.#version++
  }

  load(): Promise<Row | undefined> {
    return this.#query(() => this.row)
  }

  save(messages: readonly UIMessage[], version: number | undefined): Promise<boolean> {
    const caller = this.clock.current
    const copy: UIMessage[] = JSON.parse(JSON.stringify(messages))
    return this.#query(() => {
      if (version !== this.row?.version) return false
      this.onSave(this.messages, copy, caller)
      this.write(copy)
      return true
    })
  }

  /** A query that has been sent takes effect even if its process is killed. */
  #query<Result>(execute: () => Result): Promise<Result> {
    const { clock, prng } = this
    const caller = clock.current
    const delayMs = (): number => (prng.chance(0.1) ? logUniform(prng, 300, 3000) : logUniform(prng, 2, 200))
    return new Promise((resolve, reject) => {
      clock.after(delayMs(), clock.world, () => {
        const fails = this.isDown || prng.chance(this.errorRate)
        const hasNoEffect = this.isDown || (fails && prng.chance(0.5))
        const result = hasNoEffect ? undefined : execute()
        clock.after(delayMs(), caller, () => (fails ? reject(new Error('database error')) : resolve(result as Result)))
      })
    })
  }
}
