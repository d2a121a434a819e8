// `carillon status`: requests `/cluster`, and prints the cluster's members, load and health as a table or as JSON. The
// command changes nothing. If a node is not ready, it prints the same reason as `/readyz`.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import type { NodeInfo } from '../../core/peer-messages.js'
import type { DialRefusal } from '../../core/step.js'
import type { CarillonError } from '../../sdk/client/index.js'
import { duration, formatCount, whole } from '../../server/admin/page/format.js'
import type { NodeStatus } from '../../server/node/node.js'
import { awaitOutcome, readUserToken, requestCluster } from './client.js'
import { addServerFlags, createCommand, localServers, type ServerFlags, secondsParser } from './flags.js'
import {
  bold,
  type Cells,
  CommandError,
  formatTable,
  joinBlocks,
  onInterrupt,
  print,
  printMessage,
  showScreen,
} from './terminal.js'

/**
 * Returns the text of a member's STATE column. `isObserver` is true if the responding node is an observer, which lists
 * itself (`self`) among the members.
 */
const describeState = (
  { state, ready, self, heard_ms }: NodeStatus['members'][number],
  isObserver: boolean,
): string => {
  if (state === 'partitioned') return ready ? 'partitioned' : 'joining'
  if (state !== 'alive') return heard_ms > 0 ? `${state} for ${duration(heard_ms)}` : state
  if (self && isObserver && ready) return 'observer'
  return ready ? 'ready' : 'not ready'
}

type Figures = Partial<NodeInfo> & { readonly url: string }

const figureTitles = ['VERSION', 'UPTIME', 'SUBSCRIBERS', 'MSG IN/S', 'MSG OUT/S', 'URL']

/**
 * Returns the table cells with a node's version, uptime and rates. Values that the responding node does not know are
 * left empty.
 */
const formatFigures = (node: Figures): Cells => {
  const { version = '', uptime_seconds = 0, subscribers = 0, published_per_second, delivered_per_second, url } = node
  if (version === '') return ['', '', '', '', '', url]
  const rates = [published_per_second, delivered_per_second].map((rate = 0) => whole(rate))
  return [version, duration(Math.max(1, uptime_seconds) * 1000), whole(subscribers), ...rates, url]
}

/** Returns the table of the cluster's members. An asterisk marks the responding node. */
const formatMembers = ({ members, observer }: NodeStatus): readonly string[] => {
  const rows = members.map((member) => [
    `${member.name}${member.self ? ' *' : ''}`,
    describeState(member, observer !== undefined),
    ...formatFigures(member.state === 'alive' || member.state === 'partitioned' ? member : { url: member.url }),
  ])
  return formatTable(['NAME', 'STATE', ...figureTitles], rows)
}

/** Returns the table of the cluster's observers, without the responding node. */
const formatObservers = ({ observers = [], name: self }: NodeStatus): readonly string[] =>
  formatTable(
    ['OBSERVER', 'STATE', ...figureTitles],
    observers
      .filter(({ name }) => name !== self)
      .map((each) => [each.name, each.ready ? 'ready' : 'not ready', ...formatFigures(each)]),
  )

/** Returns the table of the worker processes that serve this node's clients. */
const formatWorkers = ({ workers = [] }: NodeStatus): readonly string[] =>
  formatTable(
    ['WORKER', 'STATE', 'PID', 'CONNECTIONS', 'DELIVERED'],
    workers.map(({ name, ready, pid, connections, delivered }) => {
      return [name, ready ? 'ready' : 'joining', pid, whole(connections), whole(delivered)]
    }),
  )

/** Returns the table of the Tryton databases whose notifications this node receives. */
const formatFeeds = ({ feeds = [] }: NodeStatus): readonly string[] => {
  const rows = feeds.map(({ database, state, heard, waiting, dropped, losses, last_loss }) => {
    return [database, state, heard, waiting, dropped, `${losses}${last_loss === undefined ? '' : ` (${last_loss})`}`]
  })
  return formatTable(['DATABASE', 'STATE', 'RECEIVED', 'QUEUED', 'DROPPED', 'CONNECTIONS LOST'], rows)
}

/** Returns the table of the JetStream streams that this node reads. */
const formatStreams = ({ log }: NodeStatus): readonly string[] => {
  if (log?.kind !== 'jetstream') return []
  const columns = ['tenant', 'stream', 'state', 'committed', 'lag', 'messages', 'replicas'] as const
  const rows = log.streams.map((stream) => columns.map((name) => stream[name]))
  const state = log.state === 'away' ? 'disconnected' : log.state
  return [`JetStream: ${state}${log.reason ? ` (${log.reason})` : ''}`, ...formatTable(columns, rows)]
}

/** Warns if the node's clock differs from the clocks of most other nodes. */
export const formatClockWarning = ({ name, clock_ahead_seconds: ahead }: NodeStatus): readonly string[] => {
  if (!ahead) return []
  const direction = ahead > 0 ? 'ahead' : 'behind'
  return [`The clock of ${name} is ${Math.abs(ahead)} s ${direction}. Sync it with NTP.`]
}

/** Returns one line for each other node that is still catching up, which says how far behind that node is. */
const formatCatchUp = ({ members, observers = [], id: self }: NodeStatus): readonly string[] =>
  [...members.filter(({ state }) => state === 'alive' || state === 'partitioned'), ...observers].flatMap(
    ({ id, name, ready, catch_up }) => (catch_up && !ready && id !== self ? `${name} is ${catch_up}` : []),
  )

const hasFailed = ({ state }: NodeStatus['members'][number]): boolean => state === 'down' || state === 'suspect'

/** Counts the members that have not left the cluster, and those of them that work together with the reporting node. */
export const countMembers = ({ members }: NodeStatus): { readonly known: number; readonly active: number } => {
  const known = members.filter(({ state }) => state !== 'left')
  return { known: known.length, active: known.filter((member) => member.in_view && !hasFailed(member)).length }
}

/** Warns if the cluster serves, but has no node to spare. */
export const formatQuorumWarning = (status: NodeStatus): readonly string[] => {
  const { known, active } = countMembers(status)
  const { ready, quorum = 1 } = status
  if (!ready || quorum === 1 || active < known || active > quorum) return []
  if (known === 2) return ['The two nodes need each other. With a third, the cluster would survive a failure.']
  return [`With ${active} nodes, one failure loses the quorum.`]
}

/** Returns the addresses at which a node has no link, each once. */
export const listUnlinked = ({ refusals = [], unreached = [] }: NodeStatus): readonly DialRefusal[] => {
  const isListed = ({ address, reason }: DialRefusal): boolean =>
    unreached.some((other) => other.address.split(' ')[0] === address && other.reason === reason)
  return [...refusals.filter((refusal) => !isListed(refusal)), ...unreached]
}

/** Describes the responding node: for a member the cluster's size (`2 of 3 nodes`), for an observer whom it follows. */
const describeRole = (status: NodeStatus): string => {
  const { observer } = status
  const { known, active } = countMembers(status)
  if (!observer) return `${active < known ? `${active} of ` : ''}${formatCount(known, 'node')}`
  return observer.source === '' ? 'observer with no upstream node' : `observer following ${observer.source}`
}

/** Returns the state of a cluster as lines of text. `server` is the URL of the node that has responded. */
export const formatStatus = (status: NodeStatus, server: string): readonly string[] => {
  const { name, unready, skew } = status
  const readiness = unready ? `not ready: ${unready}` : `ready: ${describeRole(status)}`
  const unlinked = listUnlinked(status).filter(({ address, reason }) => !readiness.includes(`${address}: ${reason}`))
  const summary = [
    `${bold(name)} at ${server} is ${readiness}`,
    ...(skew ? [skew] : []),
    ...unlinked.map(({ address, reason }) => `Cannot connect to the peer at ${address}: ${reason}`),
    ...formatCatchUp(status),
    ...formatClockWarning(status),
    ...formatQuorumWarning(status),
    ...(status.warnings ?? []),
    ...(status.secret_fingerprint ? [`Cluster secret fingerprint: ${status.secret_fingerprint}`] : []),
  ]
  const tables = [formatMembers, formatObservers, formatWorkers, formatStreams, formatFeeds]
  return joinBlocks(summary, ...tables.map((table) => table(status)))
}

interface StatusFlags extends ServerFlags {
  readonly json: boolean
  /**
   * The interval between refreshes in seconds, or true if `--watch` was given without a value, which means one second.
   */
  readonly watch?: number | true
}

/** The default of `--timeout`. The default is short, because the timeout applies to each node in turn. */
const attemptSeconds = 2

const adminAdvice = 'set CARILLON_TOKEN to an API key with the admin permission, or point --server at --admin-listen'

/** Returns a possible cause if no node has responded at the URLs that the user gave. */
export const hintAtLostQuorum = ({ code }: CarillonError, servers: readonly string[]): string | undefined =>
  code === 'unreachable' && servers !== localServers
    ? 'a load balancer has no ready node after a lost quorum: connect to a node directly'
    : undefined

/** Returns the first response to `/cluster`, both as text and parsed, and the server that sent it. */
const fetchStatus = async (flags: ServerFlags) => {
  const request = requestCluster(flags.server, flags.timeout * 1000)
  const { server, text } = await awaitOutcome(request, (error) =>
    error.code === 'unauthorized' ? adminAdvice : hintAtLostQuorum(error, flags.server),
  )
  const status: NodeStatus = JSON.parse(text)
  // A response without `counters` means that the client lacks the admin permission. A node sends such a client only a
  // list of node URLs.
  if (status.counters !== undefined) return { server, text, status }
  const advice = readUserToken()
    ? 'CARILLON_TOKEN lacks the admin permission. Use an API key or a token that has it'
    : `${adminAdvice}. Without --auth, connect from the same machine without a proxy`
  throw new CommandError(1, `${server} shows its status only to admins: ${advice}`)
}

/** Shows the cluster's status every `everyMs` milliseconds, until the process is interrupted. */
const watch = async (flags: StatusFlags, everyMs: number): Promise<never> => {
  let lines: readonly string[] = []
  for (;;) {
    try {
      const response = await fetchStatus(flags)
      lines = formatStatus(response.status, response.server)
      if (flags.json) await print(response.text.trim())
      else await showScreen(lines)
    } catch (error) {
      // With `--watch`, show the failure and keep trying, so that the user sees the cluster come back.
      if (!(error instanceof CommandError)) throw error
      if (process.stdout.isTTY && !flags.json) await showScreen([`carillon: ${error.message}`, '', ...lines])
      else printMessage(`carillon: ${error.message}`)
    }
    await sleep(everyMs)
  }
}

/**
 * Runs `carillon status`. Without `--watch`, it prints the status once, and exits with 3 if the responding node is not
 * ready, or with 1 if a member has failed.
 */
const status = async (flags: StatusFlags): Promise<void> => {
  const removeSignalHandlers = onInterrupt(() => {})
  try {
    const watchSeconds = flags.watch === true ? 1 : flags.watch
    if (watchSeconds !== undefined) await watch(flags, watchSeconds * 1000)
    const response = await fetchStatus(flags)
    await print(flags.json ? response.text.trim() : formatStatus(response.status, response.server).join('\n'))
    if (!response.status.ready) throw new CommandError(3, `${response.status.name} is not ready`)
    if (response.status.members.some(hasFailed)) throw new CommandError(1, 'a node has failed: run `carillon doctor`')
  } finally {
    removeSignalHandlers()
  }
}

export const command = (): Command =>
  addServerFlags(
    createCommand('status', ['carillon status --watch', 'carillon status --json --server http://10.0.0.1:7400']),
    attemptSeconds,
  )
    .description(
      'Show the health and load of each node. Exits with 1 if a node has failed, and with 3 if the responding node is not ready.',
    )
    .option('--json', 'print JSON', false)
    .option('--watch [seconds]', 'refresh every second, or every N seconds', secondsParser(0.1, 3600))
    .action(status)
