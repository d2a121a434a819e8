// `carillon doctor`: examines a running cluster from outside and changes nothing. It requests `/cluster` from every
// given URL and from every node that a response lists, and compares the responses. `/cluster/nodes` supplies the
// reports of nodes that it cannot reach itself. It also tries each transport, to test any proxy in between. Each
// finding says what is wrong and what to do. Anything that could not be checked is reported as unchecked.
import type { Command } from 'commander'
import { requestNode } from '../../sdk/client/direct-request.js'
import { CarillonError, UnreachableError } from '../../sdk/client/index.js'
import type { NodeStatus } from '../../server/node/node.js'
import { examineTryton, NoResponseError } from '../../server/protocols/tryton/index.js'
import { type DoctorFinding, describeNoLink, failure, ok, warning } from '../../shared/diagnosis.js'
import { awaitOutcome, readUserToken, requestCluster } from './client.js'
import { checkOutbox } from './doctor-outbox.js'
import { checkTransports } from './doctor-transports.js'
import { createClientCommand, localServers, parseServers, type ServerFlags } from './flags.js'
import { countMembers, formatClockWarning, formatQuorumWarning, hintAtLostQuorum, listUnlinked } from './status.js'
import { CommandError, print } from './terminal.js'

/** A node's response to `/cluster`. Clients without the admin permission get only a few of these fields. */
export interface DoctorReport extends NodeStatus {
  readonly version?: string
  /** The ids of the members in the node's view. */
  readonly view_ids?: readonly string[]
  readonly alone?: boolean
}

type ReportedNode = Pick<NodeStatus['members'][number], 'id' | 'name' | 'url' | 'address' | 'state' | 'ready'>

type ClusterResponse = DoctorReport | CarillonError

/** Stands in for the response of a node that was not asked, because the token would have been sent without TLS. */
const skippedWithoutTls = new CarillonError(
  'forbidden',
  'Nodes without TLS were skipped to protect the token. To check them, add one to --server.',
)

/**
 * Requests a node's `/cluster` report, and returns the error if the request fails. `namedBy` is the URL whose response
 * listed this node. If `namedBy` is HTTPS but the node's URL is plain HTTP, no request is sent, because the token would
 * travel unencrypted.
 */
const fetchReport = async (url: string, namedBy: string, timeoutMs: number): Promise<ClusterResponse> => {
  const losesTls = namedBy.startsWith('https:') && !url.startsWith('https:')
  if (readUserToken() && losesTls) return skippedWithoutTls
  try {
    return JSON.parse((await requestCluster([url], timeoutMs)).text)
  } catch (error) {
    return error instanceof CarillonError ? error : new CarillonError('bad_response', String(error))
  }
}

/** Returns the reports that the node at this URL collects from its cluster, or none if that fails. */
const fetchRelayed = (url: string, timeoutMs: number): Promise<readonly DoctorReport[]> =>
  requestNode(url, { path: '/cluster/nodes', token: readUserToken(), timeoutMs })
    .then(({ text }) => JSON.parse(text).nodes ?? [])
    .catch(() => [])

/**
 * True if the node responds, but shows its state only to admins. It then either refuses the request, or sends a reduced
 * report, which has no `counters`.
 */
const isHidden = (response: ClusterResponse): boolean =>
  response instanceof CarillonError
    ? response.code === 'unauthorized' || response.code === 'forbidden'
    : response.counters === undefined

const isReport = (response: ClusterResponse): response is DoctorReport =>
  !(response instanceof CarillonError) && !isHidden(response)

const isTimeout = (why: string): boolean => /no (answer|response) within/.test(why)

/**
 * Returns a hint that the node may be overloaded, if the request failed with a timeout. A node that is flooded with
 * connections can be running and still not respond on its client port.
 */
const hintAtOverload = (why: string): string =>
  isTimeout(why) ? ' It may be overloaded: see docs/operations/sizing.md.' : ''

/** Says that a running node's own URL was not checked. Behind a proxy that is normal, so it is not an error. */
const describeUnreached = ({ name }: ReportedNode, error: CarillonError): DoctorFinding => {
  const message = error instanceof UnreachableError ? error.reason : error.message
  // For an unknown CA, the message itself says what to do.
  const remedy = /altnames/.test(message) ? 'add that address to the certificate' : 'check --url'
  const advice = `That is normal behind a proxy. If clients connect directly, ${remedy}.`
  return warning(`The URL of ${name} was not checked: ${message}. ${advice}`)
}

/**
 * Returns the findings about one node. `member` is what the cluster reports about the node, and `response` is the
 * node's own response, or undefined if it has no client URL. Without a full report from the node itself, the findings
 * rest on `member.state` alone. `stranded` are the members for which `checkQuorum` already says why they do not serve.
 */
const checkMember = (
  member: ReportedNode,
  response: ClusterResponse | undefined,
  stranded: readonly DoctorReport[],
): readonly DoctorFinding[] => {
  const { name, state } = member
  const cutOff = failure(`${name} is running, but disconnected from the cluster. Check its log.`)
  if (response && isHidden(response) && state === 'down') return [cutOff]
  if (!response || !isReport(response)) {
    const remedy = `If it has stopped for good, run: carillon remove ${name}`
    if (state === 'down') return [failure(`${name} is down. Check its log and restart it. ${remedy}`)]
    if (state === 'suspect')
      return [failure(`${name} is not responding. Check its process, host and network. ${remedy}`)]
    if (state === 'partitioned')
      return [failure(`${name} is partitioned from the cluster. Check the network and the peer ports.`)]
    return member.ready ? [] : [failure(`${name} is not ready. Check its log.`)]
  }

  const { refusals = [], warnings = [], unready } = response
  const found = warnings.map((text) => failure(`${name}: ${text}.`))
  const hasCause = found.length > 0 || listUnlinked(response).length > 0
  if (!hasCause && state === 'down' && !response.observer) found.push(cutOff)
  const isExplained = refusals.length > 0 || stranded.some(({ id }) => id === response.id)
  if (unready && !isExplained) found.push(failure(`${name} is not ready: ${unready}`))
  found.push(...formatClockWarning(response).map(failure))
  return found
}

/**
 * Returns the nodes listed in a `/cluster` report that `carillon doctor` should check. It omits nodes that have left or
 * restarted, and nodes whose peer connection was refused, which get a separate finding.
 */
const listReportedNodes = ({ members, observers = [], refusals = [] }: DoctorReport): readonly ReportedNode[] => {
  const isExplained = ({ url, address }: ReportedNode): boolean =>
    refusals.some((refusal) => refusal.address === address) ||
    members.some((other) => other.state !== 'down' && url !== '' && other.url === url)
  const needsCheck = (member: ReportedNode): boolean =>
    member.state === 'down' ? !isExplained(member) : member.state !== 'left'
  return [
    ...members.filter(needsCheck),
    ...observers.map((observer) => ({ ...observer, address: '', state: 'alive' as const })),
  ]
}

/** Reports each peer address to which nodes cannot connect. Nodes with the same error share one finding. */
const checkPeerAddresses = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const errors = reports.flatMap((report) => listUnlinked(report).map((error) => ({ name: report.name, ...error })))
  const byText = Map.groupBy(errors, ({ address, reason }) => `cannot connect to the peer at ${address}: ${reason}.`)
  return [...byText].map(([text, nodes]) => failure(`${joinNames(nodes)} ${text}`))
}

const joinNames = (nodes: readonly { readonly name: string }[]): string =>
  nodes
    .map(({ name }) => name)
    .sort()
    .join(', ')

/** Returns the members that are not ready because they lack a quorum, if no member serves. */
const listStranded = (reports: readonly DoctorReport[]): readonly DoctorReport[] => {
  const members = reports.filter(({ observer }) => !observer)
  if (members.some(({ ready }) => ready)) return []
  return members.filter((report) => countMembers(report).active < (report.quorum ?? 1))
}

/** Takes the peer addresses out of a node's reason for not being ready, because each has a finding of its own. */
const omitUnlinked = (unready: string, report: DoctorReport): string =>
  listUnlinked(report).reduce((text, error) => text.replace(`${describeNoLink(error)}; `, ''), unready)

/** Reports a lost quorum or missing nodes, once for the cluster, as seen by a ready member if there is one. */
const checkQuorum = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const members = reports.filter(({ observer }) => !observer)
  const stranded = listStranded(reports)
  const report = members.find(({ ready }) => ready) ?? stranded[0] ?? members[0]
  if (!report) return []
  const { name, ready, quorum = 1 } = report
  const { known, active } = countMembers(report)
  if (active < quorum) {
    const others = stranded.filter((other) => other !== report)
    // Nodes that wait for their first view are connected, although neither is in the other's view.
    const connected = report.members.filter(({ state }) => state === 'alive' || state === 'partitioned').length
    const sentences = [
      `No quorum: ${name} has ${Math.min(connected, quorum - 1)} of the ${quorum} nodes that it needs.`,
      ...(others.length > 0 ? [`Also waiting: ${joinNames(others)}.`] : []),
      'Start the others, or repair the network.',
      ...(report.unready ? [`${name} says: ${omitUnlinked(report.unready, report)}`] : []),
    ]
    return [failure(sentences.join(' '))]
  }
  if (ready && active < known) return [failure(`Only ${active} of ${known} nodes are serving.`)]
  return formatQuorumWarning(report).map(warning)
}

/** Warns about each host that runs so many members that the others could not serve without it. */
const checkMachines = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const members = reports.filter(({ observer }) => !observer)
  return members.flatMap(({ machine, quorum = 1, view }) => {
    const names = members.flatMap((other) => (machine !== undefined && other.machine === machine ? other.name : []))
    const survivors = view.members.length - names.length
    if (names.length < 2 || survivors >= quorum) return []
    const risk = `The host ${machine} runs ${names.toSorted().join(', ')}, so its loss would stop the cluster.`
    return warning(`${risk} Run each member on a host of its own. In the Helm chart, set oneMemberPerHost.`)
  })
}

/** Checks the links between nodes, as reported by the responding node. */
const checkLinks = ({ members }: NodeStatus): readonly DoctorFinding[] => {
  const findName = (id: string): string => members.find((member) => member.id === id)?.name ?? id
  return members.flatMap(({ name, unheard }) =>
    unheard.map((id) => failure(`${name} receives no heartbeats from ${findName(id)}. Check the network.`)),
  )
}

/** Reports the version that the nodes run, or a failure if they run different versions. */
const checkVersions = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const versions = new Set(reports.flatMap(({ version }) => version ?? []))
  const names = reports.map(({ name }) => name).sort()
  if (versions.size < 2)
    return [...versions].map((version) => ok(`Version ${version} is running on ${names.join(', ')}.`))
  const list = reports.map(({ name, version = 'unknown' }) => `${name} ${version}`).join(', ')
  return [failure(`The nodes run different versions (${list}). Finish the upgrade.`)]
}

/**
 * Checks that all nodes use the same cluster secret. During a rotation, a node that has not been reloaded still uses
 * the old one.
 */
const checkSecrets = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const withFingerprint = reports.filter(({ secret_fingerprint }) => secret_fingerprint !== undefined)
  if (new Set(withFingerprint.map(({ secret_fingerprint }) => secret_fingerprint)).size < 2) return []
  const list = withFingerprint.map(({ name, secret_fingerprint }) => `${name} ${secret_fingerprint}`).join(', ')
  const advice = [
    'Use the same --secret-file on all nodes. During a rotation, reload all nodes before you remove the old secret.',
    'To disconnect a node that you do not recognize, replace the secret on your nodes and reload them.',
  ]
  return [failure(`The nodes use different secrets (${list}). ${advice.join(' ')}`)]
}

/**
 * Warns if the cluster has only one node. The warning is skipped if the node has reported errors or warnings of its
 * own, which may explain why it has no peers.
 */
const checkReplicas = ({ alone, refusals = [], warnings = [] }: DoctorReport): readonly DoctorFinding[] =>
  alone && refusals.length + warnings.length === 0
    ? [warning('There is only one node. Its messages are lost if it stops. See docs/operations/cluster.md.')]
    : []

/** Warns if the other nodes lack the capacity to take over this node's subscribers should it fail. */
const checkFailover = ({ name, gauges: { failover_shortfall: count = 0 } }: DoctorReport): readonly DoctorFinding[] => {
  const advice = 'Add a node, or raise the limits: see docs/operations/sizing.md.'
  const risk = `If ${name} fails, the other nodes lack capacity for about ${count} of its subscribers.`
  return count > 0 ? [warning(`${risk} ${advice}`)] : []
}

/** Says how many users and messages fit into each node. Nodes with the same capacity share one finding. */
const describeCapacities = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const format = (count: number): string => count.toLocaleString('en-US')
  const namesByText = new Map<string, readonly string[]>()
  for (const { name, capacity } of reports) {
    if (!capacity) continue
    const { users, messages, messages_with_all_users: fewest, raise_users, raise_messages } = capacity
    const withUsers = fewest < messages ? ` (${format(fewest)} with all connections open)` : ''
    const figures = `${format(users)} connections and ${format(messages)} messages of 200 bytes${withUsers}.`
    const text = `${figures} For more connections, raise ${raise_users}. For more messages, raise ${raise_messages}.`
    namesByText.set(text, [...(namesByText.get(text) ?? []), name])
  }
  return [...namesByText].map(([text, names]) => ok(`Capacity per node (${names.toSorted().join(', ')}): ${text}`))
}

/** The doctor warns when this fraction of a storage quota is used, as does the alert CarillonQuotaNearlyFull. */
const quotaWarningUsage = 0.75

const quotaAdvice = [
  ['last_values', 'Reuse channels, or raise --retention-bytes, --max-channels and the heap size.'],
  ['purges', 'Purge fewer and broader patterns, or raise --max-memory and the heap size.'],
  [
    'revocations',
    'Lower --max-token-lifetime, so that revocations end sooner, or raise --max-memory and the heap size.',
  ],
] as const

/** Warns about each quota (for last values, purges or revocations) that this node has nearly used up. */
const checkQuotas = ({ name, gauges }: DoctorReport): readonly DoctorFinding[] =>
  quotaAdvice.flatMap(([quota, advice]) => {
    const usage = gauges[`${quota}_usage`] ?? 0
    const state = `${name} uses ${Math.round(100 * usage)}% of its quota for ${quota.replace('_', ' ')}.`
    return usage >= quotaWarningUsage ? warning(`${state} Requests that exceed it are refused. ${advice}`) : []
  })

/** Warns about the nodes that hold bans or revocations only in memory. */
const checkRevocations = (reports: readonly DoctorReport[]): readonly DoctorFinding[] => {
  const nodes = reports.filter(({ unsaved_revocations }) => unsaved_revocations)
  const risk = `Bans and revocations are not saved by ${joinNames(nodes)}. A stop of all nodes may lift them.`
  return nodes.length > 0 ? [warning(`${risk} Set --state-file, or on JetStream --jetstream-storage file.`)] : []
}

/** The responses to `/cluster`, by URL. A URL has several responses if it is a proxy in front of several nodes. */
type ClusterResponses = Map<string, readonly ClusterResponse[]>

/** The number of concurrent requests sent to each given URL, so that they reach several nodes if the URL is a proxy. */
const probes = 8
/** A URL that a report lists belongs to one node, so one request is enough. */
const requestsPerListedNode = 1

/** Requests `/cluster` from every given URL, and from every node that a response lists. */
const collectResponses = async (configuredUrls: readonly string[], timeoutMs: number): Promise<ClusterResponses> => {
  const responses: ClusterResponses = new Map(configuredUrls.map((url) => [url, []]))
  const visit = async (url: string, namedBy: string, count: number): Promise<void> => {
    responses.set(url, [])
    const urlResponses = await Promise.all(Array.from({ length: count }, () => fetchReport(url, namedBy, timeoutMs)))
    if (configuredUrls.includes(url) && urlResponses.some(isReport))
      urlResponses.push(...(await fetchRelayed(url, timeoutMs)))
    responses.set(url, urlResponses)

    const visits: Promise<void>[] = []
    for (const node of urlResponses.filter(isReport).flatMap(listReportedNodes)) {
      const isNew = node.url !== '' && !responses.has(node.url)
      if (isNew) visits.push(visit(node.url, url, requestsPerListedNode))
    }
    await Promise.all(visits)
  }
  await Promise.all(configuredUrls.map((url) => visit(url, url, probes)))
  return responses
}

/**
 * Reports ready nodes whose views have no member in common. Such nodes form separate clusters, and do not see each
 * other's messages. Views that overlap belong to one cluster, before and after a view change.
 */
const checkClusters = (responses: ClusterResponses): readonly DoctorFinding[] => {
  const clusters = new Set<{ url: string; ids: readonly string[]; names: readonly string[] }>()
  for (const [url, urlResponses] of responses)
    for (const response of urlResponses) {
      if (response instanceof CarillonError || !response.ready || !response.view_ids?.length) continue
      // Compare ids, because separate clusters may use the same node names.
      const ids = [...response.view_ids]
      const names = [...(response.view?.members ?? [])]
      // Merge this view with every cluster found so far that has a member in common with it.
      for (const other of clusters) {
        if (!other.ids.some((id) => ids.includes(id))) continue
        ids.push(...other.ids)
        names.push(...other.names)
        clusters.delete(other)
      }
      clusters.add({ url, ids, names: [...new Set(names)].sort() })
    }

  if (clusters.size < 2) return []
  const labels = [...clusters].map(({ url, names }) => `(${names.join(', ') || `nodes at ${url}`})`)
  const list = labels.sort().join(' ')
  const advice = 'List the peer addresses of all nodes in --join, and check the network between them.'
  return [failure(`These are ${clusters.size} separate clusters, which do not share messages: ${list}. ${advice}`)]
}

/** Checks every node that any report mentions, using the node's own report where one was received. */
const checkNodes = (reports: readonly DoctorReport[], responses: ClusterResponses): readonly DoctorFinding[] => {
  // Merge the node lists of all `/cluster` reports, keeping the first entry for each node. Two entries are the same
  // node if they have the same name and URL, or the same id. The id is needed because a dead node's URL is not always
  // known.
  const all = reports.flatMap(listReportedNodes)
  const isSameNode = (a: ReportedNode, b: ReportedNode): boolean =>
    a.id === b.id || (a.name === b.name && a.url === b.url)
  const nodes = all.filter((node) => node === all.find((other) => isSameNode(other, node)))

  const stranded = listStranded(reports)
  return nodes.flatMap((node) => {
    const response = responses.get(node.url)?.[0]
    const ownReport = reports.find(({ id }) => id === node.id)
    const isUnreached = node.state === 'alive' && response instanceof CarillonError && !isHidden(response)
    return [
      ...checkMember(node, ownReport ?? response, stranded),
      ...(isUnreached ? [describeUnreached(node, response)] : []),
    ]
  })
}

/**
 * Reports each failed request among the answers from one URL. If all requests were unreachable, the advice is to start
 * the node or fix the URL. Otherwise the URL is correct, and a node behind it is suspected.
 */
const checkRequests = (urlResponses: readonly ClusterResponse[]): readonly DoctorFinding[] =>
  urlResponses.flatMap((error) => {
    if (!(error instanceof CarillonError) || isHidden(error)) return []
    if (!(error instanceof UnreachableError)) return failure(error.message)
    const { reason } = error
    if (urlResponses.every((each) => each instanceof UnreachableError))
      return failure(`Cannot reach ${reason}. Start the node, or fix --server.${hintAtOverload(reason)}`)
    const advice = 'Others got a response, so a node behind this address may be hung, down or overloaded.'
    return failure(`A request ${isTimeout(reason) ? 'timed out' : 'failed'} through ${reason}. ${advice}`)
  })

/** Reports failed requests to the given URLs that belong to no known node, and lists what could not be checked. */
const checkReachability = (
  configuredUrls: readonly string[],
  reports: readonly DoctorReport[],
  responses: ClusterResponses,
): readonly DoctorFinding[] => {
  const memberUrls = new Set(reports.flatMap(({ members }) => members.map(({ url }) => url)))
  const all = [...responses.values()].flat()
  const isReported = (node: ReportedNode): boolean => reports.some(({ id }) => id === node.id)
  const reportedUrls = reports.flatMap(listReportedNodes).flatMap((node) => (isReported(node) ? node.url : []))
  const unreported = [...responses].flatMap(([url, urlResponses]) => (reportedUrls.includes(url) ? [] : urlResponses))
  const hidden = 'Some nodes were not checked, because they show their status only to admins.'
  const advice = 'Set CARILLON_TOKEN to an admin token, or connect from the same machine without a proxy.'
  return [
    ...configuredUrls.flatMap((url) => (memberUrls.has(url) ? [] : checkRequests(responses.get(url) ?? []))),
    ...(all.includes(skippedWithoutTls) ? [warning(skippedWithoutTls.message)] : []),
    ...(unreported.some((response) => response !== skippedWithoutTls && isHidden(response))
      ? [warning(`${hidden} ${advice}`)]
      : []),
  ]
}

/**
 * Checks a running cluster from outside, and changes nothing. Collects the `/cluster` reports of all nodes, runs every
 * check on them, and tests the transports at each given URL that responds. Returns the findings without duplicates.
 */
export const examineCluster = async ({ server, tenant, timeout }: ServerFlags): Promise<readonly DoctorFinding[]> => {
  const timeoutMs = timeout * 1000
  const responses = await collectResponses(server, timeoutMs)
  const responding = server.filter((url) => responses.get(url)?.some((each) => !(each instanceof CarillonError)))
  // If no URL has responded, repeat the request so that it throws the same "unreachable" error as in the other
  // commands.
  if (responding.length === 0)
    await awaitOutcome(requestCluster(server, timeoutMs), (error) => hintAtLostQuorum(error, server))
  const all = [...responses.values()].flat()

  const reportsById = new Map(all.filter(isReport).map((report) => [report.id, report]))
  const reports = [...reportsById.values()]
  const separate = checkClusters(responses)
  const found = [
    ...separate,
    ...checkQuorum(reports),
    ...checkPeerAddresses(reports),
    ...checkNodes(reports, responses),
    ...reports.flatMap(checkLinks),
    ...checkMachines(reports),
    ...reports.flatMap(checkFailover),
    ...reports.flatMap(checkQuotas),
    ...checkRevocations(reports),
    ...checkOutbox(reports),
    ...checkVersions(reports),
    ...describeCapacities(reports),
    ...checkSecrets(reports),
    ...all.flatMap((each) => (each instanceof CarillonError || separate.length > 0 ? [] : checkReplicas(each))),
    ...reports.flatMap(({ skew }) => (skew ? warning(skew) : [])).slice(0, 1),
    // Report unreachable URLs only if the user gave them. The default URLs are just a guess, and a small cluster does
    // not use all of them.
    ...checkReachability(server === localServers ? [] : server, reports, responses),
  ]

  const count = new Set(reports.flatMap(listReportedNodes).map(({ id }) => id)).size
  const isHealthy = count > 0 && found.every(({ state }) => state !== 'error')
  const subject = count === 2 ? 'Both nodes' : `All ${count} nodes`
  const summary = count === 1 ? 'The node is ready.' : `${subject} are ready and connected.`
  const transports = await Promise.all(responding.map((url) => checkTransports(url, tenant, timeoutMs)))
  const findings = [
    ...(isHealthy ? [ok(summary)] : []),
    ...found.toSorted((a, b) => Number(b.state === 'error') - Number(a.state === 'error')),
    ...transports.flat(),
  ]
  // Several nodes may report the same problem, so remove duplicates.
  const findingsByText = new Map(findings.map((finding) => [finding.text, finding]))
  return [...findingsByText.values()]
}

interface DoctorFlags extends ServerFlags {
  /** The URL of a Tryton site to check instead of a cluster. */
  readonly tryton?: string
}

const examineSite = (flags: ServerFlags, tryton: string) =>
  examineTryton({ ...flags, database: flags.tenant, tryton }).catch((error) => {
    throw error instanceof NoResponseError ? new CommandError(3, error.message) : error
  })

/**
 * Runs `carillon doctor`, which prints one line for each finding, and exits with status 1 if something must be
 * corrected.
 */
const doctor = async ({ tryton, ...flags }: DoctorFlags): Promise<void> => {
  const findings = await (tryton === undefined ? examineCluster(flags) : examineSite(flags, tryton))
  for (const { state, text } of findings) await print(`${state.padEnd(7)}  ${text}`)
  const guide = tryton ? 'integrations/tryton' : 'operations/troubleshooting'
  if (findings.some(({ state }) => state === 'error')) throw new CommandError(1, `checks failed: see docs/${guide}.md`)
}

export const command = (): Command =>
  createClientCommand('doctor', [
    'carillon doctor',
    'carillon doctor --server https://push.example.org',
    'carillon doctor --tryton https://tryton.example.org --tenant mysite',
  ])
    .description('Diagnose a running cluster and suggest fixes. Makes no changes.')
    .option('--tryton <url>', 'check the Tryton site at this public URL instead', (text) => parseServers(text)[0])
    .action(doctor)
