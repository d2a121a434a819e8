// Chunks that replace an earlier one: the preliminary outputs of a tool, and data parts with an id. Each has the whole
// value so far, so their sum grows with the square of its length. They travel as edits of the previous chunk's JSON.
import type { UIMessageChunk } from 'ai'

/** A chunk whose JSON is `head` characters of the previous JSON with this key, then `text`, then its last `tail`. */
export type Revision = {
  readonly type: 'revision'
  readonly key: string
  readonly head: number
  readonly text: string
  readonly tail: number
}

/**
 * How many characters of a stream may go to values that are replaced again. Beyond that, tabs get only each part's last
 * value, so that a value that changes completely each time cannot fill the stream.
 */
export const maxRevisionCharacters = 4 * 2 ** 20

/** Returns what identifies the part that a chunk sets, if later chunks may replace its value. */
export const getRevisionKey = (chunk: UIMessageChunk): string | undefined => {
  if (chunk.type === 'tool-output-available') return chunk.preliminary ? `tool:${chunk.toolCallId}` : undefined
  const isNamedData = 'data' in chunk && chunk.id !== undefined && !chunk.transient
  return isNamedData ? `${chunk.type}:${chunk.id}` : undefined
}

/** Encodes the chunks of one response, in their order. */
export class RevisionEncoder {
  /** For each key, the JSON that readers have. */
  readonly #sent = new Map<string, string>()
  /** For each data part, a newer JSON that was held back. */
  readonly #held = new Map<string, string>()
  #characters = 0

  /** Returns what to send for this chunk, which may be nothing. */
  encode(chunk: UIMessageChunk): UIMessageChunk | Revision | undefined {
    const key = getRevisionKey(chunk)
    if (key === undefined) return chunk

    const json = JSON.stringify(chunk)
    const previous = this.#sent.get(key)
    const revision = createRevision(key, previous ?? '', json)
    const cost = previous === undefined ? 0 : JSON.stringify(revision).length
    if (this.#characters + cost > maxRevisionCharacters) {
      // A tool's last value is its final output, which is always sent.
      if (chunk.type !== 'tool-output-available') this.#held.set(key, json)
      return undefined
    }

    this.#characters += cost
    this.#sent.set(key, json)
    this.#held.delete(key)
    return revision
  }

  /** Returns the last values that were held back. Call it at the end of the response. */
  flush(): Revision[] {
    return [...this.#held].map(([key, json]) => createRevision(key, this.#sent.get(key) ?? '', json))
  }
}

const isTrailSurrogate = (code: number): boolean => code >= 0xdc00 && code < 0xe000

const createRevision = (key: string, previous: string, json: string): Revision => {
  const shared = Math.min(previous.length, json.length)
  let head = 0
  while (head < shared && previous.charCodeAt(head) === json.charCodeAt(head)) head++
  let tail = 0
  while (head + tail < shared && previous.at(-1 - tail) === json.at(-1 - tail)) tail++

  // Half a character would not survive a reader whose strings are UTF-8.
  if (isTrailSurrogate(json.charCodeAt(head))) head--
  if (isTrailSurrogate(json.charCodeAt(json.length - tail))) tail--
  return { type: 'revision', key, head, text: json.slice(head, json.length - tail), tail }
}

/** Returns a function that restores the chunks of one response from its revisions, in their order. */
export const createRevisionDecoder = (): ((revision: Revision) => UIMessageChunk) => {
  const received = new Map<string, string>()
  return ({ key, head, text, tail }) => {
    const previous = received.get(key) ?? ''
    const json = previous.slice(0, head) + text + previous.slice(previous.length - tail)
    received.set(key, json)
    return JSON.parse(json)
  }
}
