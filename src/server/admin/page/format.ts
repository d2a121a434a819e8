// Formats the metrics and states of nodes as text for the status page.
import type { MemberStatus, Status } from '../../../core/status.js'

export const whole = (count: number): string => Math.round(count).toLocaleString('en')

/** Formats 12,500 as 12.5K. */
export const short = (count: number | undefined): string =>
  count === undefined || count < 10_000
    ? perSecond(count)
    : count.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 })

export const formatCount = (count: number, noun: string): string => `${whole(count)} ${noun}${count === 1 ? '' : 's'}`

/** Formats a rate in messages per second. */
export const perSecond = (rate: number | undefined): string => {
  if (rate === undefined) return '–'
  return rate >= 100 || Number.isInteger(rate) ? whole(rate) : rate.toFixed(1)
}

const tenths = (value: number): string =>
  value >= 10 || Number.isInteger(value) ? `${Math.round(value)}` : value.toFixed(1)

/** Formats a duration in the unit that suits it, from milliseconds to days. */
export const duration = (ms: number | undefined): string => {
  if (ms === undefined) return '–'
  if (ms < 1000) return `${tenths(ms)} ms`
  if (ms < 60_000) return `${tenths(ms / 1000)} s`
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`
}

export const bytes = (size: number): string => {
  if (size < 1024) return `${size} bytes`
  return size < 2 ** 20 ? `${tenths(size / 1024)} KiB` : `${tenths(size / 2 ** 20)} MiB`
}

/** Shortens a text by cutting out its middle, because addresses usually differ at the start or the end. */
export const shorten = (text: string, maxLength: number): string => {
  const letters = [...text]
  if (letters.length <= maxLength) return text
  const tail = Math.floor((maxLength - 1) / 2)
  return `${letters.slice(0, maxLength - 1 - tail).join('')}…${letters.slice(letters.length - tail).join('')}`
}

/**
 * Escapes invisible characters as `\uXXXX`, because some of them reverse the surrounding text or control a terminal.
 * The zero-width joiner and non-joiner are not escaped, because some writing systems need them.
 */
export const escapeInvisible = (text: string): string =>
  text.replace(/(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (mark) =>
    mark === '\u200c' || mark === '\u200d' ? mark : mark.split('').map(escapeCodeUnit).join(''),
  )

const escapeCodeUnit = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`

export type Tone = 'good' | 'warn' | 'bad' | ''

/**
 * The state that the status page shows for a node. It combines what the node reports about itself with what is reported
 * about it by the node that supplies the page's cluster overview.
 */
export type NodePhase =
  'ready' | 'changing' | 'joining' | 'draining' | 'suspect' | 'partitioned' | 'down' | 'left' | 'unknown'

/** Returns the phase to show for a node, from how another node sees it and from the state that it reports itself. */
export const describePhase = (
  { state, ready }: Pick<MemberStatus, 'state' | 'ready'>,
  ownState: Status['state'] | undefined,
): NodePhase => {
  // A node that is outside the cluster and not yet ready is shown as "joining" rather than "partitioned", because every
  // new node is alone until it has joined.
  if (state === 'partitioned' && !ready) return 'joining'
  if (state !== 'alive') return state
  if (ownState === 'draining') return 'draining'
  if (!ready) return 'joining'
  return ownState === 'frozen' ? 'changing' : 'ready'
}

export const phases: { readonly [S in NodePhase]: { readonly is: string; readonly tone: Tone } } = {
  ready: { is: 'ready', tone: 'good' },
  changing: { is: 'updating membership', tone: 'warn' },
  joining: { is: 'joining', tone: 'warn' },
  draining: { is: 'stopping', tone: 'warn' },
  suspect: { is: 'suspect: no recent heartbeat', tone: 'bad' },
  partitioned: { is: 'partitioned', tone: 'bad' },
  down: { is: 'down', tone: 'bad' },
  left: { is: 'left', tone: '' },
  unknown: { is: 'not reachable', tone: 'warn' },
}

/** Describes the state of JetStream in one sentence. Returns '' for a mesh cluster, which does not use JetStream. */
export const describeJetStream = ({ log }: Pick<Status, 'log'>): string => {
  if (log.kind === 'mesh') return ''
  if (log.state === 'away') return 'JetStream is disconnected'
  const lag = log.streams.reduce((sum, stream) => sum + stream.lag, 0)
  return `on JetStream${lag > 0 ? `, ${whole(lag)} messages behind` : ''}`
}

interface NodeSummary {
  readonly name: string
  readonly phase: NodePhase
  readonly isObserver?: boolean
}

export interface Sentence {
  readonly text: string
  readonly tone: Tone
}

/** Describes the state of the cluster in one sentence. */
export const describeCluster = (all: readonly NodeSummary[]): Sentence => {
  // Leave out the nodes that were stopped cleanly, because a clean stop is not a fault.
  const nodes = all.filter(({ phase }) => phase !== 'left')
  // The list of nodes is empty if the status page is opened through a proxy without an admin token. All that is known
  // then is that one node responds.
  if (nodes.length === 0) return { text: 'The node is reachable.', tone: 'good' }

  const clauses: string[] = []
  let tone: Tone = 'good'
  for (const [phase, { is, tone: phaseTone }] of Object.entries(phases)) {
    const names = nodes.filter((node) => node.phase === phase).map(({ name }) => name)
    if (phase === 'ready' || names.length === 0) continue
    const shown = names.length > 4 ? `${names.length} nodes` : new Intl.ListFormat('en-GB').format(names)
    clauses.push(`${shown} ${names.length > 1 ? 'are' : 'is'} ${is}`)
    if (phaseTone === 'bad' || tone === 'good') tone = phaseTone
  }

  const ready = nodes.filter(({ phase }) => phase === 'ready' || phase === 'changing').length
  const lead = tone === 'bad' ? `${ready} of ${formatCount(nodes.length, 'node')} ready: ` : ''
  if (clauses.length > 0) return { text: `${lead}${clauses.join('; ')}.`, tone }

  const observers = nodes.filter(({ isObserver }) => isObserver).length
  const members = nodes.length - observers === 1 ? 'The node' : `All ${nodes.length - observers} nodes`
  if (observers > 0) return { text: `${members} and ${formatCount(observers, 'observer')} are ready.`, tone }
  return { text: `${members} ${nodes.length === 1 ? 'is' : 'are'} ready.`, tone }
}

/** The ids of the messages that the example page has published, and those that each person has received, in order. */
interface ExchangeTally {
  readonly sent: readonly string[]
  readonly received: readonly (readonly string[])[]
}

const isEqual = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((id, i) => id === b[i])

/**
 * Returns a sentence that says whether both people in the example chat received every published message once and in the
 * same order.
 */
export const describeTally = ({ sent, received }: ExchangeTally): Sentence => {
  if (sent.length === 0) return { text: '', tone: '' }
  const own = new Set(sent)
  const lists = received.map((ids) => ids.filter((id) => own.has(id)))
  if (lists.some((ids) => new Set(ids).size < ids.length)) return { text: 'A message arrived twice.', tone: 'bad' }
  const missing = Math.max(...lists.map((ids) => sent.length - ids.length))
  if (missing > 0)
    return { text: `${formatCount(sent.length, 'message')} sent, ${missing} not yet received by both.`, tone: 'warn' }
  if (!lists.every((ids) => isEqual(ids, lists[0] ?? [])))
    return { text: 'Ann and Ben received the messages in a different order.', tone: 'bad' }
  return {
    text: `${formatCount(sent.length, 'message')} sent. Ann and Ben received each one exactly once, in the same order.`,
    tone: 'good',
  }
}
