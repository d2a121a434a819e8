// Purges and reads on a cluster in virtual time, as the route and a client would do them.
import { patternName } from '../../../src/core/channels/names.js'
import { toMarkers } from '../../../src/core/channels/purges.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import type { Delivery, From, Outcome, Publish } from '../../../src/core/step.js'
import type { ScriptedNode } from '../../support/scripted-network.js'

/** A name that ends in a star stands for a pattern. */
export const toNames = (names: readonly string[]): string[] =>
  names.map((name) => (name.endsWith('*') ? patternName(name) : name))

export const send = (node: ScriptedNode, messages: readonly NewMessage[], more: Partial<Publish> = {}): Outcome => {
  const publisher = node.publish(messages, more)
  node.net.until(() => node.outcomes.has(publisher))
  return node.outcomes.get(publisher) as Outcome
}

/** Returns true if the purge is confirmed. */
export const purge = (node: ScriptedNode, names: readonly string[], key?: string): boolean => {
  const keyOf = key === undefined ? key : (text: string) => key + text
  return send(node, toMarkers({ tenant: 'main', channels: toNames(names) }, '', keyOf)).ok
}

/** Returns all pages up to the present. A deferred poll is repeated. */
export const pagesOf = (node: ScriptedNode, names: readonly string[], start: From = 'earliest'): Delivery[] => {
  const pages: Delivery[] = []
  for (let from = start, polls = 0; polls < 100_000; polls++) {
    const subscriber = node.poll(from, toNames(names))
    if (node.refusals.has(subscriber)) return pages
    const page = node.deliveries.get(subscriber)
    node.deliveries.delete(subscriber)
    if (page) pages.push(page)
    if (page && !page.more) return pages
    if (page) from = { cursor: page.cursor }
  }
  throw new Error('a read does not end')
}

const textsOf = ({ messages }: Delivery): unknown[] => messages.map(({ tail }) => JSON.parse(`{${tail}`).text ?? tail)

/** The texts of the messages, with the reason of each gap in its place. */
export const describe = (pages: readonly (Delivery | undefined)[]): string =>
  pages.flatMap((page) => (page ? [...(page.gap ? [page.gap.reason] : []), ...textsOf(page)] : [])).join(' ')

export const read = (node: ScriptedNode, names: readonly string[], from?: From): string =>
  describe(pagesOf(node, names, from))

export const now = (node: ScriptedNode): From => ({ cursor: pagesOf(node, ['any'], 'now')[0]?.cursor ?? '' })

/** Describes the first pair whose two values differ, if there is one. */
export const expectAll = (...pairs: (readonly [got: unknown, wanted: unknown])[]): string | undefined => {
  const index = pairs.findIndex(([got, wanted]) => got !== wanted)
  return index < 0 ? undefined : `check ${index + 1}: got "${pairs[index]?.[0]}" instead of "${pairs[index]?.[1]}"`
}
