import type { OriginLog } from '../log/origin-log.js'
import type { ReplicatedRecord } from '../log/record.js'
import type { ClusterLog } from './cluster-log.js'
import type { FetchRequest, FetchResponse, Floor } from './message.js'
import type { HeldFloors } from './staging.js'

/**
 * Records in one response, and floors in one frame. The sender serves its clients in between, so a response takes it only
 * some milliseconds.
 */
const itemsMax = 500

/**
 * Answers a request with one frame for each origin, evicted records as holes with their floors. All frames end at about
 * the same time in the order, so the other node can commit them at once. It asks again for more, so it never receives
 * more than it can take. Outside of a view change, only committed records are sent, because they have positions.
 */
export const serve = (
  log: ClusterLog,
  wants: FetchRequest['wants'],
  frozen: boolean,
  held: readonly HeldFloors[],
): FetchResponse[] => {
  const { orderedLog, options, now } = log
  const share = Math.ceil(itemsMax / wants.length)
  const ranges = wants.flatMap(({ origin, after, to }) => {
    const known = orderedLog.get(origin)
    const last = known ? Math.min(to, frozen ? known.received : known.committed) : 0
    if (!known || after >= last) return []
    const end = Math.min(last, after + share)
    return [{ origin: known, after, last, end, time: known.timeAt(end) }]
  })
  const time = Math.min(...ranges.map((range) => range.time))
  const gone = goneOf(new Set(ranges.map(({ origin }) => origin)), log, held)
  const frames = ranges.flatMap(({ origin, after, last, end, time: endTime }) => {
    const to = endTime === time ? end : Math.min(last, origin.upTo(time))
    return after < to ? [frameOf(origin, after, to, { ...gone(origin), bytes: options.frameBytes, nowMs: now.ms })] : []
  })
  return frames.map((frame, i) => ({ ...frame, last: i === frames.length - 1 }))
}

/** What is evicted of these origins, also what has not taken effect here, since no view has begun with it yet. */
const goneOf = (
  origins: ReadonlySet<OriginLog>,
  { store }: ClusterLog,
  held: readonly HeldFloors[],
): ((origin: OriginLog) => { floors: readonly Floor[]; lost: number }) => {
  const applied = store.channels.floorsOf(origins)
  return (origin) => {
    const own = held.filter((each) => each.origin === origin)
    const floors = [...(applied.get(origin) ?? []), ...own.flatMap((each) => each.floors)]
    return {
      floors: floors.sort((a, b) => a.seq - b.seq),
      lost: Math.max(origin.evictedUpTo, ...own.map(({ lost }) => lost)),
    }
  }
}

const frameOf = (
  origin: OriginLog,
  after: number,
  end: number,
  limits: { floors: readonly Floor[]; lost: number; bytes: number; nowMs: number },
): FetchResponse => {
  const own = limits.floors.filter((floor) => floor.seq > after && floor.seq <= end)
  const records: ReplicatedRecord[] = []
  let to = own.length > itemsMax ? (own[itemsMax]?.seq ?? end) - 1 : end
  let bytes = 0
  for (let seq = Math.max(after + 1, origin.first); seq <= to; seq++) {
    const entry = origin.at(seq)
    if (entry === undefined) continue
    bytes += entry.size
    if (records.length > 0 && (bytes > limits.bytes || records.length >= itemsMax)) {
      to = seq - 1
      break
    }
    records.push(entry.copy(limits.nowMs))
  }
  const floors = own.filter((floor) => floor.seq <= to)
  return {
    type: 'copies',
    origin: origin.id,
    after,
    to,
    time: origin.timeAt(to),
    records,
    floors,
    lost: limits.lost,
    last: false,
  }
}
