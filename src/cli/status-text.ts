import type { HistogramData } from '../core/log/histogram.js'
import type { NodeStatus, Status } from '../index.js'
import { type Cells, tableOf, whole } from './table.js'
import { bold } from './terminal.js'

/** The answer of one node to `/cluster`. */
export interface Look {
  readonly server: string
  readonly text: string
  readonly status: NodeStatus
  readonly atMs: number
}

const titled = (head: readonly string[], rows: readonly Cells[]): readonly string[] => {
  const [title = '', ...lines] = tableOf(head, rows)
  return rows.length > 0 ? [bold(title), ...lines, ''] : []
}

const count = (number: number, noun: string): string => `${number} ${noun}${number === 1 ? '' : 's'}`

const stateOf = ({ state, ready, inView, self }: Status['members'][number], isObserver: boolean): string => {
  if (state !== 'alive') return state === 'apart' ? 'separated' : state
  if (self && isObserver) return ready ? 'observer' : 'joining'
  return ready && inView ? 'ready' : 'joining'
}

const membersTable = ({ members, observer }: Status): readonly string[] => {
  const rows = members.map((member) => [
    `${member.name}${member.self ? ' *' : ''}`,
    stateOf(member, observer !== undefined),
    member.lag,
    member.subscribers ?? '',
    member.self ? '-' : (member.heardMs / 1000).toFixed(1),
    member.url,
  ])
  return titled(['NAME', 'STATE', 'LAG', 'SUBSCRIBERS', 'HEARD, s AGO', 'URL'], rows)
}

/** Counters of the node that answers, and their rates since the previous answer. Zeros are left out. */
const countersTable = (now: Look, before: Look | undefined): readonly string[] => {
  const seconds = before === undefined ? 0 : (now.atMs - before.atMs) / 1000
  const known = before?.status.counters ?? {}
  const rate = (name: string, count: number): string =>
    seconds > 0 ? (Math.max(0, count - (known[name] ?? 0)) / seconds).toFixed(1) : '-'
  const rows = Object.entries(now.status.counters)
    .filter(([, count]) => count > 0)
    .map(([name, count]) => [name.replaceAll('_', ' '), whole(count), rate(name, count)])
  return titled(['COUNTER', 'TOTAL', 'PER SECOND'], rows)
}

/** The upper bound of the bucket that holds this quantile of the values since `before`. */
const quantile = (share: number, now: HistogramData, before: HistogramData | undefined): string => {
  const counts = now.counts.map((count, i) => count - (before?.counts[i] ?? 0))
  const total = counts.reduce((sum, count) => sum + count, 0)
  if (total <= 0) return '-'
  let upTo = 0
  const at = counts.findIndex((count) => {
    upTo += count
    return upTo >= share * total
  })
  const bound = now.bounds[at]
  return bound === undefined ? `> ${now.bounds.at(-1)}` : `<= ${bound}`
}

const timesTable = (now: Look, before: Look | undefined): readonly string[] => {
  const known = before?.status.times
  const { publish, delivery } = now.status.times
  const row = (name: string, spread: HistogramData, earlier: HistogramData | undefined): Cells => [
    name,
    ...[0.5, 0.99].map((share) => quantile(share, spread, earlier)),
  ]
  const rows = [row('publish', publish, known?.publish), row('delivery', delivery, known?.delivery)]
  return titled(['LATENCY', 'p50 ms', 'p99 ms'], rows)
}

const gaugesTable = ({ gauges }: Status): readonly string[] =>
  titled(
    ['GAUGE', 'VALUE'],
    Object.entries(gauges)
      .filter(([, value]) => value > 0)
      .map(([name, value]) => [name.replaceAll('_', ' '), whole(value)]),
  )

const observersTable = ({ observers = [], name: self }: Status): readonly string[] =>
  titled(
    ['OBSERVER', 'STATE', 'SUBSCRIBERS', 'URL'],
    observers
      .filter(({ name }) => name !== self)
      .map(({ name, ready, subscribers, url }) => [name, ready ? 'ready' : 'joining', subscribers, url]),
  )

/** The processes that serve the clients of this node. */
const workersTable = ({ workers = [] }: Status): readonly string[] =>
  titled(
    ['WORKER', 'STATE', 'PID', 'CONNECTIONS', 'DELIVERED'],
    workers.map(({ name, ready, pid, connections, delivered }) => {
      return [name, ready ? 'ready' : 'joining', pid, whole(connections), whole(delivered)]
    }),
  )

/** The Tryton databases whose notifications this node receives. */
const feedsTable = ({ feeds = [] }: Status): readonly string[] => {
  const rows = feeds.map(({ database, state, heard, waiting, dropped, losses, lastLoss }) => {
    return [database, state, heard, waiting, dropped, `${losses}${lastLoss === undefined ? '' : ` (${lastLoss})`}`]
  })
  return titled(['DATABASE', 'STATE', 'HEARD', 'WAITING', 'DROPPED', 'CONNECTIONS LOST'], rows)
}

/** The JetStream streams that this node reads. */
const streamsTable = ({ log }: Status): readonly string[] => {
  // Nodes of an older version do not say.
  if (log?.kind !== 'jetstream') return []
  const rows = log.streams.map(({ database, stream, state, committed, lag, messages, replicas }) => {
    return [database, stream, state, committed, lag, messages, replicas]
  })
  const head = ['DATABASE', 'STREAM', 'STATE', 'SHOWN TO', 'LAG', 'IN IT', 'REPLICAS']
  return [`log: JetStream, ${log.state}${log.reason ? `: ${log.reason}` : ''}`, '', ...titled(head, rows)]
}

/** Joins two tables side by side. */
const beside = (left: readonly string[], right: readonly string[]): readonly string[] => {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: what makes text bold takes no room
  const widthOf = (line: string): number => line.replace(/\u001b\[\d+m/g, '').length
  const width = Math.max(...left.map(widthOf))
  return Array.from({ length: Math.max(left.length, right.length) }, (_, i) => {
    const line = left[i] ?? ''
    return `${line}${' '.repeat(width - widthOf(line))}    ${right[i] ?? ''}`.trimEnd()
  })
}

const clockLines = ({ clockAheadSeconds: ahead }: Status): readonly string[] =>
  ahead === undefined
    ? []
    : [`its clock is ${Math.abs(ahead)} s ${ahead > 0 ? 'ahead of' : 'behind'} most other nodes: set all clocks by NTP`]

const placeOf = ({ view, observer }: Status): string => {
  if (!observer) return `${count(view.members.length, 'node')}, view #${view.id.split('.')[0]}`
  return observer.source === '' ? 'an observer without a node to follow' : `an observer that follows ${observer.source}`
}

/** The state of a cluster as lines of text. Rates and latencies cover the time since `before`. */
export const statusLines = (now: Look, before: Look | undefined): readonly string[] => {
  const { status, server } = now
  const { name, state } = status
  return [
    `${bold(name)} is ${state}: ${placeOf(status)}, at ${server}`,
    ...(status.refusals ?? []).map(({ address, reason }) => `not linked with ${address}: ${reason}`),
    ...clockLines(status),
    ...(status.warnings ?? []),
    ...(status.secretFingerprint ? [`fingerprint of the cluster secret: ${status.secretFingerprint}`] : []),
    '',
    ...membersTable(status),
    ...observersTable(status),
    ...workersTable(status),
    ...streamsTable(status),
    ...feedsTable(status),
    ...beside(countersTable(now, before), [...gaugesTable(status), ...timesTable(now, before)]),
  ]
}
