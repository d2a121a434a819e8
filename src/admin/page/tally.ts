import type { Sentence } from './format.js'

/** Messages that this page published, and the ids that each person has received, in order. */
export interface Record {
  readonly sent: readonly string[]
  readonly received: readonly (readonly string[])[]
}

const countOf = (count: number): string => `${count} ${count === 1 ? 'message' : 'messages'}`

const isEqual = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((id, i) => id === b[i])

/** Compares what both people received with what was published. */
export const tallyOf = ({ sent, received }: Record): Sentence => {
  if (sent.length === 0) return { text: '', tone: '' }
  const own = new Set(sent)
  const lists = received.map((ids) => ids.filter((id) => own.has(id)))
  if (lists.some((ids) => new Set(ids).size < ids.length)) return { text: 'A message arrived twice.', tone: 'bad' }
  const missing = Math.max(...lists.map((ids) => sent.length - ids.length))
  if (missing > 0) return { text: `${countOf(sent.length)} sent, ${missing} not yet received by both.`, tone: 'warn' }
  if (!lists.every((ids) => isEqual(ids, lists[0] ?? [])))
    return { text: 'Ann and Ben received different orders.', tone: 'bad' }
  return {
    text: `${countOf(sent.length)} sent. Ann and Ben have all of them, once and in the same order.`,
    tone: 'good',
  }
}
