// The text form of the position at which a subscriber starts to read, such as `earliest`, `last:5` or a cursor.
import type { From } from '../../core/step.js'
import { NodeError } from '../../shared/errors.js'

/** Reads `now`, `earliest`, `last`, `last:N`, `last:Ns` or a cursor. Throws NodeError for an invalid N. */
export const parseFrom = (text: string): From => {
  if (text === 'now' || text === 'earliest') return text
  if (!text.startsWith('last')) return { cursor: text }
  const [, count, unit] = /^last:([1-9]\d{0,8})(s?)$/.exec(text === 'last' ? 'last:1' : text) ?? []
  if (count === undefined)
    throw new NodeError(
      'bad_cursor',
      'write last, last:N for N messages, or last:Ns for N seconds, with a whole number N from 1',
    )
  return unit ? { recentMs: Number(count) * 1000 } : { last: Number(count) }
}

/** Formats a start position as the text that a client would send, such as `last:5` or a cursor. */
export const formatFrom = (from: From): string => {
  if (typeof from === 'string') return from
  if ('last' in from) return from.last === 1 ? 'last' : `last:${from.last}`
  return 'cursor' in from ? from.cursor : `last:${from.recentMs / 1000}s`
}
