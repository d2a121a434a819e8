import type { MemberStatus } from '../../core/protocol.js'
import { type Standing, standingOf } from './format.js'
import type { History, Point } from './history.js'
import type { Poller } from './poller.js'

/** Shorter names are never shortened. */
const longMin = 17

/** Splits a name into words and separators. */
const wordsOf = (name: string): readonly string[] => name.match(/[^-._:/ ]+|[-._:/ ]+/g) ?? [name]

const shared = (all: readonly (readonly string[])[]): number => {
  const [first = []] = all
  // Keep at least one word of each name.
  const most = Math.min(...all.map((words) => words.length)) - 1
  for (let i = 0; i < most; i++) if (all.some((words) => words[i] !== first[i])) return i
  return Math.max(0, most)
}

/** Removes the common beginning and end of long names. A number keeps the word before it. */
export const labelsOf = (names: readonly string[]): readonly string[] => {
  if (names.length < 2 || names.every((name) => name.length < longMin)) return names
  const words = names.map(wordsOf)
  let begin = shared(words)
  if (begin >= 2 && words.some((each) => /^\d/.test(each[begin] ?? ''))) begin -= 2
  const rest = words.map((each) => each.slice(begin))
  const end = shared(rest.map((each) => [...each].reverse()))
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
  /** Shortened name that is still unique. */
  readonly label: string
  readonly url: string
  readonly standing: Standing
  readonly inView: boolean
  readonly isObserver: boolean
  /** True for the node whose report is shown. */
  readonly isHeard: boolean
  readonly colour: number
  /** Records of the current node that this node has not confirmed. */
  readonly lag: number
  readonly subscribers: number
  readonly heardMs: number
  readonly point: Point | undefined
  /** Why this page gets no response, although the node is alive. */
  readonly silence: string | undefined
}

export interface LinkModel {
  readonly from: number
  readonly to: number
  /** `broken`: one node does not hear the other. `doubtful`: one node is suspect. */
  readonly state: 'up' | 'broken' | 'doubtful'
  /** Messages per second in each direction. */
  readonly forth: number
  readonly back: number
}

export interface Model {
  readonly nodes: readonly NodeModel[]
  readonly links: readonly LinkModel[]
}

/** With more nodes than this, only broken links are shown. */
const meshMax = 12

const linkState = (a: MemberStatus, b: MemberStatus): LinkModel['state'] => {
  if (a.state === 'suspect' || b.state === 'suspect') return 'doubtful'
  return a.unheard.includes(b.id) || b.unheard.includes(a.id) ? 'broken' : 'up'
}

const linksOf = (members: readonly MemberStatus[], rates: readonly number[]): readonly LinkModel[] =>
  members.flatMap((a, from) =>
    members.slice(from + 1).flatMap((b, i) => {
      if (a.state === 'down' || b.state === 'down') return []
      const state = linkState(a, b)
      const to = from + 1 + i
      if (state !== 'broken' && members.length > meshMax) return []
      const isFlowing = state === 'up' && a.inView && b.inView
      return [{ from, to, state, forth: isFlowing ? (rates[from] ?? 0) : 0, back: isFlowing ? (rates[to] ?? 0) : 0 }]
    }),
  )

/** Assigns a permanent colour to each name. */
export class Colours {
  readonly #given = new Map<string, number>()

  of(name: string): number {
    const colour = this.#given.get(name) ?? this.#given.size
    this.#given.set(name, colour)
    return colour
  }
}

const byName = <Named extends { readonly name: string }>(nodes: readonly Named[]): Named[] =>
  [...nodes].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }))

/** Combines the latest reports into what the page shows: members first, then observers. */
export const modelOf = (poller: Poller, history: History, colours: Colours, nowMs: number): Model => {
  const status = poller.listening.report?.status
  const members = byName(status?.members ?? [])
  const observers = byName(poller.observers).map(
    (each) =>
      ({ ...each, self: each.name === status?.name, state: 'alive', inView: false, lag: 0, heardMs: 0 }) as const,
  )
  const all = [...members, ...observers]
  const labels = labelsOf(all.map(({ name }) => name))
  const nodes = all.map((node, i): NodeModel => {
    const { name, url, self, state, ready, lag, subscribers, heardMs, inView } = node
    const isObserver = i >= members.length
    const own = poller.own(name)?.status
    const source = poller.sources.find((each) => each.url === url)
    const standing = standingOf({ state, ready, inView: inView || isObserver }, own?.state)
    return {
      name,
      label: labels[i] ?? name,
      url,
      inView,
      lag,
      subscribers: own?.gauges['subscribers'] ?? subscribers ?? 0,
      heardMs,
      standing,
      isObserver,
      isHeard: self,
      colour: colours.of(name),
      point: standing === 'down' ? undefined : history.latest(name, nowMs),
      silence: own ? undefined : source?.silence,
    }
  })
  const rates = nodes.map(({ point }) => point?.published ?? 0)
  const followed = observers.flatMap(({ follows }, i): LinkModel[] => {
    const from = members.findIndex(({ name }) => name === follows)
    return from < 0
      ? []
      : [{ from, to: members.length + i, state: 'up', forth: nodes[from]?.point?.committed ?? 0, back: 0 }]
  })
  // Nodes on JetStream have no links.
  return { nodes, links: status?.log.kind === 'mesh' ? [...linksOf(members, rates), ...followed] : [] }
}
