import { formatPosition } from '../log/cursor.js'
import type { NewMessage, Terms } from '../log/record.js'
import { type Entry, entryOf } from '../log/store/entry.js'
import { type PendingPublish, PendingPublishes } from '../pending-publishes.js'
import type { Outcome, Publish } from '../protocol.js'
import type { PublishLog } from '../publishing.js'
import type { MeshLog } from './mesh-log.js'

const timedOut: Outcome = {
  ok: false,
  code: 'outcome_unknown',
  reason: 'not confirmed by every member in time; it may yet be delivered: retry with the same key',
  unknown: true,
}

/** The messages that this node accepted. A publish gets its result when every member of the view holds it (rule R2). */
export class OwnLog implements PublishLog {
  readonly pending: PendingPublishes
  /** Size of the messages of all nodes that are held here and not committed yet. */
  uncommittedBytes = 0
  readonly #mesh: MeshLog

  constructor(mesh: MeshLog) {
    const { results, options } = mesh
    this.#mesh = mesh
    this.pending = new PendingPublishes({ results, timeoutMs: options.publishTimeoutMs, timedOut: () => timedOut })
  }

  append(publish: PendingPublish, messages: readonly NewMessage[], ack: Publish['ack']): void {
    const { origin } = this.#mesh
    const count = publish.fresh.length
    publish.firstSeq = origin.received + 1
    for (const i of publish.fresh) this.#stamp(messages[i] as NewMessage)
    const first = count > 1 ? origin.at(publish.firstSeq) : undefined
    if (first) first.more = count - 1
    if (ack === 'local') this.#confirmAtOnce(publish)
    else this.pending.add(publish)
  }

  #stamp(message: NewMessage): void {
    const { origin, lamport, store, results } = this.#mesh
    const { nowMs } = results
    const terms = message.key === undefined ? message : this.#withTerms(message)
    const channel = store.channels.find(message.database, message.channel)
    const entry = entryOf(origin, origin.received + 1, lamport.stamp(nowMs), terms, nowMs, channel)
    origin.append(entry)
    this.uncommittedBytes += entry.size
  }

  /** This node looked for the key among all messages that it has committed. */
  #withTerms(message: NewMessage): NewMessage & Terms {
    const { orderedLog, options } = this.#mesh
    return { ...message, seen: orderedLog.seen(), holdMs: Math.ceil(options.retentionMs) }
  }

  /** The ids name the messages, but messages of other nodes may still come before them in the order. */
  #confirmAtOnce({ publisher, ids, duplicates, fresh, firstSeq }: PendingPublish): void {
    const { orderedLog, origin, results } = this.#mesh
    const { origins, seqs, time } = orderedLog.position()
    fresh.forEach((message, i) => {
      const own = seqs.map((seq, slot) => (slot === origin.slot ? firstSeq + i : seq))
      ids[message] = formatPosition({ time, origins, seqs: own })
    })
    results.published(publisher, { ok: true, ids: ids as string[], copies: 1, duplicates })
  }

  /** A message of this node is in the order. `first` is the message whose key it repeats, if it does. */
  committed(entry: Entry, first: Entry | undefined): void {
    this.passed(entry.seq - 1)
    const publish = this.pending.first
    if (!publish || entry.seq < publish.firstSeq) return
    publish.confirm(entry.seq - publish.firstSeq, entry, first)
    if (entry.seq !== publish.lastSeq) return
    this.pending.settle(publish, publish.outcome(this.#mesh.viewChange.view.members.length))
  }

  /** The order has passed this record. Records up to it that were not committed here were committed and evicted elsewhere. */
  passed(seq: number): void {
    const { pending } = this
    for (let { first } = pending; first && first.lastSeq <= seq; first = pending.first)
      pending.settle(first, first.outcome(1))
  }
}
