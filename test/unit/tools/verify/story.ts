import type {
  Deliver,
  Fault,
  HistoryRecord,
  MemberChange,
  ResultEvent,
} from '../../../../src/tools/verify/checker/history.js'
import { checkHistory, type Verdict } from '../../../../src/tools/verify/checker/verdict.js'
import type { ViolationKind } from '../../../../src/tools/verify/checker/violation.js'

export const nodes = ['node-1', 'node-2', 'node-3'] as const
type Node = (typeof nodes)[number]

interface Publishing {
  readonly channel?: string
  readonly also?: string
  readonly publisher?: string
  readonly node?: Node
  readonly outcome?: ResultEvent['outcome']
  readonly id?: string
  readonly replicas?: number
  readonly duplicate?: true
  readonly minReplicas?: number
  /** Until its result is known. */
  readonly takesMs?: number
  readonly try?: number
}

type Untimed<L> = L extends HistoryRecord ? Omit<L, 'at'> : never

/** A history written by hand. Each step comes ten milliseconds after the last one, unless it is asked to wait. */
export class Story {
  readonly lines: HistoryRecord[] = []
  at = 0

  constructor(own = true, channels: readonly string[] = ['a', 'b']) {
    this.add({ type: 'start', format: 1, date: '2026-01-01', seed: '1', own, nodes, channels })
  }

  add(line: Untimed<HistoryRecord>): this {
    this.lines.push({ at: this.at, ...line } as HistoryRecord)
    this.at += 10
    return this
  }

  wait(ms: number): this {
    this.at += ms
    return this
  }

  /** These nodes report one view. */
  view(name: string, ...members: readonly Node[]): this {
    for (const node of members) this.add({ type: 'view', node, since: this.at - 1, view: name, members, ready: true })
    return this
  }

  whole(): this {
    return this.view(`all-${this.at}`, ...nodes)
  }

  subscriber(subscriber: string, ...channels: readonly string[]): this {
    this.add({ type: 'subscribe', subscriber, channels, from: 'now' })
    const at = { subscriber, node: 'node-1', transport: 'poll' }
    this.add({ type: 'read', ...at, cursor: 'now' })
    return this.add({ type: 'position', ...at, cursor: 'begin' })
  }

  publish(message: string, given: Publishing = {}): this {
    const {
      channel = 'a',
      publisher = 'p',
      node = 'node-1',
      outcome = 'acknowledged',
      takesMs = 0,
      minReplicas,
    } = given
    const place = given.try ?? 0
    const sent = {
      message,
      try: place,
      publisher,
      node,
      by: 'http',
      channel,
      key: message,
      sum: `sum of ${message}`,
    } as const
    this.add({
      type: 'publish',
      ...sent,
      ...(given.also && { also: given.also }),
      ...(minReplicas ? { minReplicas } : {}),
    }).wait(takesMs)
    const { id = `id of ${message}`, replicas = 3, duplicate } = given
    const result = outcome === 'acknowledged' ? { id, replicas, ...(duplicate ? { duplicate } : {}) } : { why: 'so' }
    return this.add({ type: 'result', message, try: place, outcome, ...result })
  }

  give(subscriber: string, message: string, given: Partial<Deliver> = {}): this {
    const at = { subscriber, node: 'node-1', transport: 'poll' }
    const what = { message, id: `id of ${message}`, channel: 'a', sum: `sum of ${message}` }
    return this.add({ type: 'deliver', ...at, ...what, ...given })
  }

  gap(subscriber: string, reason = 'evicted'): this {
    return this.add({ type: 'gap', subscriber, node: 'node-1', transport: 'poll', reason })
  }

  member(member: string, phase: MemberChange['phase'], transport = 'ws', more: Partial<MemberChange> = {}): this {
    return this.add({ type: 'member', member, phase, transport, node: 'node-1', ...more })
  }

  /** The one watcher sees these members. */
  list(...members: readonly string[]): this {
    return this.add({ type: 'members', watcher: 'w', members })
  }

  fault(fault: Fault['fault'], node: Node, phase: Fault['phase']): this {
    return this.add({ type: 'fault', fault, node, phase })
  }

  /** Ends the history after all subscribers have read everything. */
  end(...subscribers: readonly string[]): this {
    for (const subscriber of subscribers) this.add({ type: 'done', subscriber, complete: true })
    return this.add({ type: 'end', complete: true })
  }

  judge(): Verdict {
    return checkHistory(this.lines)
  }

  /** The findings, by kind. */
  get found(): { readonly [kind in ViolationKind]?: number } {
    return foundIn(this.judge())
  }
}

export const foundIn = ({ rows }: Verdict): { readonly [kind in ViolationKind]?: number } =>
  Object.fromEntries(rows.filter(({ found }) => found > 0).map(({ kind, found }) => [kind, found]))
