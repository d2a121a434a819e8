import type { NodeStatus, Status } from '../index.js'
import { type Cells, tableOf, whole } from './table.js'
import { bold } from './terminal.js'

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
  if (log?.kind !== 'jetstream') return []
  const rows = log.streams.map(({ database, stream, state, committed, lag, messages, replicas }) => {
    return [database, stream, state, committed, lag, messages, replicas]
  })
  const head = ['DATABASE', 'STREAM', 'STATE', 'COMMITTED', 'LAG', 'MESSAGES', 'REPLICAS']
  return [`log: JetStream, ${log.state}${log.reason ? `: ${log.reason}` : ''}`, '', ...titled(head, rows)]
}

const clockLines = ({ clockAheadSeconds: ahead }: Status): readonly string[] =>
  ahead === undefined
    ? []
    : [`its clock is ${Math.abs(ahead)} s ${ahead > 0 ? 'ahead of' : 'behind'} most other nodes: set all clocks by NTP`]

const placeOf = ({ view, observer }: Status): string => {
  if (!observer) return `${count(view.members.length, 'node')}, view #${view.id.split('.')[0]}`
  return observer.source === '' ? 'an observer without a node to follow' : `an observer that follows ${observer.source}`
}

/** Returns the state of a cluster as lines of text. `server` is the node that has answered. */
export const statusLines = (status: NodeStatus, server: string): readonly string[] => {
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
  ]
}
