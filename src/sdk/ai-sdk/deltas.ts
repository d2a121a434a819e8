// Packs the AI SDK's UI message chunks for a resumable stream, and unpacks them. A delta that continues the previous
// chunk travels as a plain string, so the writer merges it with its neighbours.
import type { UIMessageChunk } from 'ai'
import { createRevisionDecoder, type Revision } from './revisions.js'

/** A chunk, a revision of an earlier one, or the text of a delta that continues the previous chunk. */
export type PackedChunk = UIMessageChunk | Revision | string

type Fields = Readonly<Record<string, unknown>>

/** For each type of delta, the field that names its part, and the field with its text. */
const deltaFields = new Map([
  ['text-delta', { id: 'id', text: 'delta' }],
  ['reasoning-delta', { id: 'id', text: 'delta' }],
  ['tool-input-delta', { id: 'toolCallId', text: 'inputTextDelta' }],
])

/** Returns the text of `chunk` if it is a delta that adds nothing but text to `previous`. */
const findContinuation = (previous: Fields, chunk: Fields): string | undefined => {
  const fields = deltaFields.get(String(chunk['type']))
  if (!fields) return undefined
  const isSamePart = chunk['type'] === previous['type'] && chunk[fields.id] === previous[fields.id]
  if (!isSamePart) return undefined

  // A plain delta has three fields: its type, its part and its text.
  const fieldCount = Object.values(chunk).filter((value) => value !== undefined).length
  const text = chunk[fields.text]
  return fieldCount === 3 && typeof text === 'string' ? text : undefined
}

/** Returns a function that packs the chunks of one response, in their order. */
export const createPacker = (): ((chunk: UIMessageChunk | Revision) => PackedChunk) => {
  let previous: Fields = {}
  return (chunk) => {
    const text = findContinuation(previous, chunk)
    previous = chunk
    return text ?? chunk
  }
}

/** Returns a function that restores the chunks of one response, in their order. */
export const createUnpacker = (): ((packed: PackedChunk) => UIMessageChunk) => {
  const decode = createRevisionDecoder()
  let previous: Fields = {}
  return (packed) => {
    if (typeof packed !== 'string') {
      previous = packed
      return packed.type === 'revision' ? decode(packed) : packed
    }
    const { type } = previous
    const fields = deltaFields.get(String(type))
    if (!fields) throw new TypeError('this stream has plain text, and not the UI message chunks of the AI SDK')
    return { type, [fields.id]: previous[fields.id], [fields.text]: packed } as UIMessageChunk
  }
}
