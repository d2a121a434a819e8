// Packs the AI SDK's UI message chunks for a resumable stream, and unpacks them. A delta that continues the previous
// chunk travels as a plain string, so the writer merges it with its neighbours.

/** A `UIMessageChunk` of the AI SDK. */
export interface UiChunk {
  readonly type: string
  readonly [field: string]: unknown
}

/** For each type of delta, the field that names its part, and the field with its text. */
const deltaFields = new Map([
  ['text-delta', { id: 'id', text: 'delta' }],
  ['reasoning-delta', { id: 'id', text: 'delta' }],
  ['tool-input-delta', { id: 'toolCallId', text: 'inputTextDelta' }],
])

/** Returns the text of `chunk` if it is a delta of the same part as `previous`, and has no further fields. */
const continuationOf = (previous: UiChunk, chunk: UiChunk): unknown => {
  const fields = deltaFields.get(chunk.type)
  if (!fields) return undefined
  const isSamePart = chunk.type === previous.type && chunk[fields.id] === previous[fields.id]
  if (!isSamePart) return undefined
  const values = Object.values(chunk).filter((value) => value !== undefined)
  const hasOnlyTypeIdAndText = values.length === 3
  return hasOnlyTypeIdAndText ? chunk[fields.text] : undefined
}

/**
 * Replaces each delta that continues the previous chunk by its text. Also makes sure that the stream begins with a
 * `start` chunk that has a message id, because `useChat` would otherwise show a replayed message a second time. A later
 * `start` chunk loses its message id, because a new id would split the message in two.
 */
export const pack = (messageId: string): TransformStream<UiChunk, UiChunk | string> => {
  let previous: UiChunk | undefined
  return new TransformStream({
    transform(chunk, controller) {
      const text = previous && continuationOf(previous, chunk)
      const start = chunk.type === 'start' ? chunk : undefined
      const id = previous ? undefined : (start?.messageId ?? messageId)
      if (start || !previous) controller.enqueue({ ...start, type: 'start', messageId: id })
      if (!start) controller.enqueue(typeof text === 'string' ? text : chunk)
      previous = chunk
    },
  })
}

/** Returns a function that restores the chunks of one stream, in their order. */
export const createUnpacker = (): ((packed: UiChunk | string) => UiChunk) => {
  let previous: UiChunk = { type: '' }
  return (packed) => {
    if (typeof packed === 'string') {
      const fields = deltaFields.get(previous.type)
      if (!fields) throw new TypeError('this stream has plain text, and not the UI message chunks of the AI SDK')
      return { type: previous.type, [fields.id]: previous[fields.id], [fields.text]: packed }
    }
    previous = packed
    return packed
  }
}
