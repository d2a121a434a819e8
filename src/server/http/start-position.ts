// The text form of the position at which a subscriber starts to read, such as `earliest`, `last:5` or a cursor.
import { valuesCursorLimits } from '../../core/ephemeral/values-cursor.js'
import type { From } from '../../core/step.js'
import { NodeError } from '../../shared/errors.js'
import { valuesSeparator } from '../../shared/values-separator.js'

/** Reads `now`, `earliest`, `last`, `last:N`, `last:Ns` or a cursor. Throws NodeError for an invalid N. */
export const parseFrom = (text: string): From => {
  if (text === 'now' || text === 'earliest') return text
  if (!text.startsWith('last')) return parseCursorText(text)
  const [, count, unit] = /^last:([1-9]\d{0,8})(s?)$/.exec(text === 'last' ? 'last:1' : text) ?? []
  if (count === undefined)
    throw new NodeError(
      'bad_cursor',
      'write last, last:N for N messages, or last:Ns for N seconds, with a whole number N from 1',
    )
  return unit ? { recentMs: Number(count) * 1000 } : { last: Number(count) }
}

/** Splits off the `valuesCursor` with which the cursor of a poll's response may end. */
const parseCursorText = (text: string): From => {
  const at = text.indexOf(valuesSeparator)
  if (at < 0) return { cursor: text }
  return { cursor: text.slice(0, at), valuesCursor: text.slice(at, at + valuesCursorLimits.maxLength) }
}

/** Returns the `Subscriber.valuesCursor` of a client that starts at this position. */
export const findValuesCursor = (from: From): string =>
  (typeof from === 'object' && 'cursor' in from && from.valuesCursor) || ''

/** Formats a start position as the text that a client would send, such as `last:5` or a cursor. */
export const formatFrom = (from: From): string => {
  if (typeof from === 'string') return from
  if ('last' in from) return from.last === 1 ? 'last' : `last:${from.last}`
  return 'cursor' in from ? from.cursor : `last:${from.recentMs / 1000}s`
}
