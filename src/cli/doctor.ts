import type { Command } from 'commander'
import { CarillonError } from '../client/index.js'
import type { NodeStatus, Status } from '../index.js'
import { headersFor } from '../node/ask-node.js'
import { check, examine, type Finding, NoAnswerError, ok } from '../protocols/tryton/doctor.js'
import { askCluster, outcomeOf, tokenOfUser } from './client.js'
import { clientCommandOf, parseServers, type ServerFlags } from './flags.js'
import { Failure, print } from './terminal.js'

/** What `/cluster` tells an admin. */
export interface Report extends NodeStatus {
  readonly version?: string
}

const wrong = (text: string): Finding => ({ state: 'wrong', text })

interface EventsTarget {
  readonly url: string
  readonly database: string
  readonly timeoutMs: number
}

/** A node sends the first event at once, so a later one was held back on the way. */
const bufferedMs = 3000

/** True for the port of `--admin-listen`, which has no streams. Proxies answer with a page of their own. */
const isAdminPort = async (response: Response): Promise<boolean> =>
  response.status === 404 && /"code":"not_found"/.test(await response.text())

/** Opens an event stream. Finds proxies that hold responses back until they are complete. */
const checkEvents = async ({ url, database, timeoutMs }: EventsTarget): Promise<readonly Finding[]> => {
  const headers = { Accept: 'text/event-stream', ...headersFor(tokenOfUser()) }
  const signal = AbortSignal.timeout(Math.min(timeoutMs, bufferedMs))
  try {
    const path = `/${encodeURIComponent(database)}/bus/events?channel=carillon-doctor`
    const response = await fetch(url + path, { headers, signal })
    if (response.status === 401 || response.status === 403)
      return [
        check(`Event streams are refused (${response.status}). Set CARILLON_TOKEN to a token that may subscribe.`),
      ]
    if (await isAdminPort(response)) return []
    if (!response.ok) return [wrong(`${url} refuses event streams with status ${response.status}.`)]
    const first = await response.body?.getReader().read()
    if (/^event: ?end$/m.test(new TextDecoder().decode(first?.value)))
      return [wrong(`${url} ends event streams at once. Its /readyz says why.`)]
    return [ok(`Events arrive at once through ${url}.`)]
  } catch (error) {
    const { name, message, cause } = error as Error
    if (name !== 'TimeoutError')
      return [wrong(`No event stream opens through ${url}: ${cause instanceof Error ? cause.message : message}.`)]
    return [wrong(`Events do not arrive through ${url}. A proxy there holds them back: see docs/proxies.md.`)]
  }
}

type Member = Status['members'][number]

const withheld = new CarillonError(
  'forbidden',
  'Nodes without TLS were not asked, to keep the token secret. Name one in --server to check them, too.',
)

/** Asks a node for its report. Returns the error if there is none. A token for HTTPS never travels without it. */
const reportOf = async ({ url }: Member, server: string, timeoutMs: number): Promise<Report | CarillonError> => {
  if (tokenOfUser() && server.startsWith('https:') && !url.startsWith('https:')) return withheld
  try {
    return JSON.parse((await askCluster([url], timeoutMs)).text)
  } catch (error) {
    return error instanceof CarillonError ? error : new CarillonError('bad_response', String(error))
  }
}

/** True if the node answers, but shows its state to admins only. */
const isHidden = (answer: Report | CarillonError): boolean =>
  answer instanceof CarillonError
    ? answer.code === 'unauthorized' || answer.code === 'forbidden'
    : answer.counters === undefined

const isReport = (answer: Report | CarillonError): answer is Report =>
  !(answer instanceof CarillonError) && !isHidden(answer)

const remedyFor = ({ message }: CarillonError, url: string): string =>
  /certificate/i.test(message)
    ? 'If its CA is your own, set NODE_EXTRA_CA_CERTS to the file of the CA.'
    : `Open the port of ${url}, or correct its --url.`

const checkMember = (member: Member, answer: Report | CarillonError): readonly Finding[] => {
  const { name, url, state } = member
  const cutOff = wrong(`${name} runs, but is cut off from the others. Its log says why.`)
  if (isHidden(answer)) {
    if (state === 'down') return [cutOff]
    return member.ready ? [] : [wrong(`${name} is not ready. Its log says why.`)]
  }
  if (!isReport(answer)) {
    if (state === 'down') return [wrong(`${name} is down. Its log says why. Start it again.`)]
    if (state === 'suspect')
      return [
        wrong(`${name} answers neither the other nodes nor this command. Check its process, machine and network.`),
      ]
    return [wrong(`${name} runs, but clients can't use it: ${answer.message}. ${remedyFor(answer, url)}`)]
  }
  const { refusals = [], warnings = [], clockAheadSeconds: ahead = 0, ready } = answer
  const found = [
    ...refusals.map(({ address, reason }) => wrong(`${name} can't connect to the node at ${address}: ${reason}.`)),
    ...warnings.map((warning) => wrong(`${name}: ${warning}.`)),
  ]
  if (found.length === 0 && state === 'down' && !answer.observer) found.push(cutOff)
  if (found.length === 0 && !ready) found.push(wrong(`${name} is not ready. It joins the cluster, or it is stopping.`))
  if (ahead !== 0)
    found.push(
      wrong(`The clock of ${name} is ${Math.abs(ahead)} s ${ahead > 0 ? 'ahead' : 'behind'}. Set all clocks by NTP.`),
    )
  return found
}

/**
 * Returns the members to check: without a node that was restarted since, and without one that runs but is refused. The
 * reason of the refusal is another finding.
 */
const currentMembers = ({ members, refusals = [] }: Report): readonly Member[] =>
  members.filter(
    ({ state, url, address }) =>
      state !== 'down' ||
      !(
        refusals.some((refusal) => refusal.address === address) ||
        members.some((other) => other.state !== 'down' && other.url === url)
      ),
  )

/** Checks the connections between nodes, as the answering node knows them. */
const checkLinks = ({ members }: Status): readonly Finding[] => {
  const nameOf = (id: string): string => members.find((member) => member.id === id)?.name ?? id
  const separated = members.filter(({ state }) => state === 'apart')
  return [
    ...members
      .filter(({ state }) => state !== 'down')
      .flatMap(({ name, unheard }) =>
        unheard.map((id) => wrong(`${name} hears nothing from ${nameOf(id)}. Check the network and the peer ports.`)),
      ),
    ...separated.map(({ name }) =>
      wrong(`${name} is separated from the others. Check the network between their peer ports.`),
    ),
  ]
}

const checkVersions = (reports: readonly Report[]): readonly Finding[] => {
  const versions = new Set(reports.flatMap(({ version }) => version ?? []))
  if (versions.size < 2) return []
  const list = reports.map(({ name, version = 'unknown' }) => `${name} ${version}`).join(', ')
  return [wrong(`The nodes run different versions (${list}). Finish the upgrade.`)]
}

/** During a change of the secret, a node that was not reloaded still proves the old one. */
const checkSecrets = (reports: readonly Report[]): readonly Finding[] => {
  const known = reports.filter(({ secretFingerprint }) => secretFingerprint !== undefined)
  if (new Set(known.map(({ secretFingerprint }) => secretFingerprint)).size < 2) return []
  const list = known.map(({ name, secretFingerprint }) => `${name} ${secretFingerprint}`).join(', ')
  const advice = [
    'Reload those that still use an old --secret-file before you remove the old secret, or they lose their links.',
    'If a node is not yours, replace the secret on your nodes and reload them: that disconnects it.',
  ]
  return [wrong(`The nodes prove different secrets (${list}). ${advice.join(' ')}`)]
}

/** A node that is cut off by an error is not the only one. */
const checkCopies = ({ members, log, refusals = [], warnings = [] }: Report): readonly Finding[] =>
  members.length === 1 && log.kind === 'mesh' && refusals.length + warnings.length === 0
    ? [check('There is only one node. If it stops, its messages are lost. See docs/deploy.md for more nodes.')]
    : []

/** Checks a running cluster from outside. Changes nothing. */
export const examineCluster = async ({ server, database, timeout }: ServerFlags): Promise<readonly Finding[]> => {
  const timeoutMs = timeout * 1000
  const first = await outcomeOf(askCluster(server, timeoutMs))
  const status: Report = JSON.parse(first.text)
  const events = await checkEvents({ url: first.server, database, timeoutMs })
  if (status.counters === undefined)
    return [
      ...events,
      check(
        'This address shows only a part. Run this on a machine of a node, or set an admin token in CARILLON_TOKEN.',
      ),
    ]
  const members = currentMembers(status)
  const answers = await Promise.all(
    members.map(async (member) => {
      const answer = await reportOf(member, first.server, timeoutMs)
      return member.self && isHidden(answer) ? status : answer
    }),
  )
  const reports = answers.filter(isReport)
  const found = [
    ...members.flatMap((member, i) => checkMember(member, answers[i] ?? status)),
    ...checkLinks(status),
    ...checkVersions(reports),
    ...checkSecrets(reports),
    ...checkCopies(status),
    ...(answers.includes(withheld) ? [check(withheld.message)] : []),
    ...(answers.some((answer) => answer !== withheld && isHidden(answer))
      ? [check('Some nodes show their state to admins only. Set CARILLON_TOKEN to an admin token to check them, too.')]
      : []),
  ]
  const count = status.members.length
  const isWell = found.every(({ state }) => state !== 'wrong')
  return [
    ...(isWell ? [ok(count === 1 ? 'The node is ready.' : `All ${count} nodes are ready and connected.`)] : []),
    ...found,
    ...events,
  ]
}

interface DoctorFlags extends ServerFlags {
  /** URL of a Tryton site to check in place of a cluster. */
  readonly tryton?: string
}

const examineTryton = (flags: ServerFlags, tryton: string) =>
  examine({ ...flags, tryton }).catch((error) => {
    throw error instanceof NoAnswerError ? new Failure(3, error.message) : error
  })

/** Prints one line for each finding. Exit status 1 if something needs a correction. */
const doctor = async ({ tryton, ...flags }: DoctorFlags): Promise<void> => {
  const findings = await (tryton === undefined ? examineCluster(flags) : examineTryton(flags, tryton))
  for (const { state, text } of findings) await print(`${state.padEnd(7)}  ${text}`)
  if (findings.some(({ state }) => state === 'missing' || state === 'wrong'))
    throw new Failure(1, `see docs/${tryton === undefined ? 'troubleshooting' : 'tryton'}.md`)
}

export const command = (): Command =>
  clientCommandOf('doctor', [
    'carillon doctor',
    'carillon doctor --server https://push.example.org',
    'carillon doctor --tryton https://tryton.example.org --database mysite',
  ])
    .description('Say what is wrong with a running cluster or a Tryton site, and what to do. Changes nothing.')
    .option('--tryton <url>', "check this Tryton site instead; its clients' address", (text) => parseServers(text)[0])
    .action(doctor)
