// Combines the reports of all nodes into the data that the status page shows.
import type { MemberStatus } from '../../../core/status.js'
import { describePhase, type NodePhase } from './format.js'
import type { NodeReport, Poller } from './poller.js'
import type { Point } from './rates.js'

/** Node names are abbreviated only if at least one of them has this many characters. */
const minLong = 17

/** Splits a name into words and separators. */
const splitWords = (name: string): readonly string[] => name.match(/[^-._:/ ]+|[-._:/ ]+/g) ?? [name]

/** Returns how many leading words all of these names have in common. */
const countCommonWords = (all: readonly (readonly string[])[]): number => {
  const [first = []] = all
  // When removing the common prefix and suffix from node names, keep at least one word of each name.
  const maxWords = Math.min(...all.map((words) => words.length)) - 1
  for (let i = 0; i < maxWords; i++) if (all.some((words) => words[i] !== first[i])) return i
  return Math.max(0, maxWords)
}

/**
 * Abbreviates long node names by removing the prefix and suffix that all of them share. If a name would then start with
 * a number, the word before the number is kept, as in `node-1`.
 */
export const shortenLabels = (names: readonly string[]): readonly string[] => {
  if (names.length < 2 || names.every((name) => name.length < minLong)) return names
  const words = names.map(splitWords)
  let begin = countCommonWords(words)
  // Step back over a separator and the word before it.
  if (begin >= 2 && words.some((each) => /^\d/.test(each[begin] ?? ''))) begin -= 2
  const rest = words.map((each) => each.slice(begin))
  const end = countCommonWords(rest.map((each) => [...each].reverse()))
  const labels = rest.map((each) =>
    each
      .slice(0, each.length - end)
      .join('')
      .replace(/^[-._:/ ]+|[-._:/ ]+$/g, ''),
  )
  return new Set(labels).size === names.length && labels.every((label) => label !== '') ? labels : names
}

export interface NodeModel {
  readonly name: string
  /** The node's name, abbreviated but still unique. */
  readonly label: string
  readonly url: string
  readonly phase: NodePhase
  readonly isObserver: boolean
  /** True if the browser cannot reach this node, although the other nodes may be able to. */
  readonly isHidden: boolean
  readonly subscribers: number | undefined
  readonly lastSeenMs: number
  /** The status that the node itself has reported, if the page can reach the node. */
  readonly own: NodeReport['status'] | undefined
  readonly point: Point | undefined
}

export interface LinkModel {
  readonly from: number
  readonly to: number
  /**
   * The link is `broken` if one of its nodes receives nothing from the other, and `doubtful` if one of the nodes is
   * suspected to be down.
   */
  readonly state: 'up' | 'broken' | 'doubtful'
  /** True if messages currently flow from the node `from` to the node `to`. */
  readonly forth: boolean
  /** True if messages currently flow from the node `to` to the node `from`. */
  readonly back: boolean
}

export interface Model {
  readonly nodes: readonly NodeModel[]
  readonly links: readonly LinkModel[]
}

/** If the cluster has more nodes than this, the status page's diagram shows only the broken links between nodes. */
const maxMesh = 12

const hasEnded = ({ state }: Pick<MemberStatus, 'state'>): boolean => state === 'down' || state === 'left'

const linkState = (a: MemberStatus, b: MemberStatus): LinkModel['state'] => {
  if (a.state === 'suspect' || b.state === 'suspect') return 'doubtful'
  return a.unheard.includes(b.id) || b.unheard.includes(a.id) ? 'broken' : 'up'
}

/**
 * Returns the link between each pair of running members. `publishes` says for each member whether it is accepting
 * messages, which then flow along its links.
 */
const listLinks = (members: readonly MemberStatus[], publishes: readonly boolean[]): readonly LinkModel[] =>
  members.flatMap((a, from) =>
    members.slice(from + 1).flatMap((b, i) => {
      if (hasEnded(a) || hasEnded(b)) return []
      const state = linkState(a, b)
      const to = from + 1 + i
      if (state !== 'broken' && members.length > maxMesh) return []
      const isFlowing = state === 'up' && a.in_view && b.in_view
      const forth = isFlowing && Boolean(publishes[from])
      const back = isFlowing && Boolean(publishes[to])
      return [{ from, to, state, forth, back }]
    }),
  )

/** Compares names in natural order, so that node-2 sorts before node-10. */
export const byText = (a: string, b: string): number => a.localeCompare(b, 'en', { numeric: true })

const byName = <Named extends { readonly name: string }>(nodes: readonly Named[]): Named[] =>
  [...nodes].sort((a, b) => byText(a.name, b.name))

/**
 * Combines the nodes' latest status reports into the status page's list of nodes: cluster members first, then
 * observers.
 */
export const createModel = (poller: Poller): Model => {
  const status = poller.primarySource.report?.status
  const members = byName(status?.members ?? [])
  const observers = byName(status?.observers ?? []).map(
    (each) => ({ ...each, state: 'alive', in_view: true, heard_ms: 0 }) as const,
  )

  const all = [...members, ...observers]
  const labels = shortenLabels(all.map(({ name }) => name))
  const nodes = all.map((node, i): NodeModel => {
    const { name, url, subscribers, heard_ms: lastSeenMs } = node
    const { status: own, point } = (hasEnded(node) ? undefined : poller.getOwnReport(name)) ?? {}
    const isSilent = poller.sources.some((source) => source.url === url && source.silence)
    return {
      name,
      label: labels[i] ?? name,
      url,
      phase: poller.isDisconnected ? 'unknown' : describePhase(node, own?.state),
      isObserver: i >= members.length,
      isHidden: !own && (poller.isProxied || isSilent),
      subscribers: hasEnded(node) ? undefined : subscribers,
      lastSeenMs,
      own,
      point,
    }
  })

  const publishes = nodes.map(({ point }) => Boolean(point?.published))
  const observerLinks = observers.flatMap((_, i): LinkModel[] => {
    const follows = nodes[members.length + i]?.own?.observer?.source
    const from = members.findIndex(({ name }) => name === follows)
    const forth = Boolean(nodes[from]?.point?.committed)
    return from < 0 ? [] : [{ from, to: members.length + i, state: 'up', forth, back: false }]
  })
  // Show links only for a mesh cluster. Nodes that use JetStream do not connect to each other.
  return { nodes, links: status?.log.kind === 'mesh' ? [...listLinks(members, publishes), ...observerLinks] : [] }
}

/** The metrics of the whole cluster. A metric is undefined if no node has reported it. */
export type Totals = { readonly [Name in 'subscribers' | 'published' | 'delivered' | 'delivery99']: number | undefined }

/** Sums the metrics of all nodes. For the latency, the slowest node's value is taken. */
export const sumTotals = (nodes: readonly NodeModel[]): Totals => {
  const total = (partOf: (node: NodeModel) => number | undefined, combine = (a: number, b: number) => a + b) => {
    const parts = nodes.flatMap((node) => partOf(node) ?? [])
    return parts.length === 0 ? undefined : parts.reduce((a, b) => combine(a, b))
  }
  return {
    subscribers: total(({ subscribers }) => subscribers),
    published: total(({ point }) => point?.published),
    delivered: total(({ point }) => point?.delivered),
    delivery99: total(({ point }) => point?.delivery99, Math.max),
  }
}
