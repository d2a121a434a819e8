/** Content of a message: a JSON object with the id that the node added. */
export interface Content {
  readonly message_id: string
  readonly [name: string]: unknown
}

export interface Message {
  readonly type: 'message'
  readonly channel: string
  readonly message: Content
  /** Id of the message. It is also a cursor: reading from it returns the messages after this one. */
  readonly id: string
  /** True if the message belongs before earlier ones. It comes from the other side of a network split. */
  readonly late: boolean
  /** Trace of the publisher (W3C Trace Context). */
  readonly traceparent?: string
  /** The JSON of `message` exactly as published. Present only with the option `text`. */
  readonly text?: string
}

/** Reports that messages are missing at this position. */
export interface Gap {
  readonly type: 'gap'
  /**
   * `evicted`: no longer kept. `unknown_origin`: the cursor comes from nodes that this cluster does not know.
   * `other_log`: the cursor comes from another log.
   */
  readonly reason: string
  /** Id of the oldest message that is still kept. */
  readonly oldest?: string
}

/** An event of a subscription. */
export type Event = Message | Gap

/** An event and the cursor after it. Without an event, it only moves the cursor. */
export interface Entry {
  readonly event?: Event
  readonly cursor?: string
}

type MessageJson = Pick<Message, 'channel' | 'message' | 'traceparent'> & { readonly late?: boolean }

type GapJson = Partial<Pick<Gap, 'reason' | 'oldest'>>

interface PageJson extends GapJson {
  readonly messages: readonly MessageJson[]
  readonly cursor: string
  readonly gap?: boolean
}

const messageEntry = ({ channel, message, late, traceparent }: MessageJson, text: string | undefined): Entry => {
  const id = message.message_id
  const extras = { ...(traceparent !== undefined && { traceparent }), ...(text !== undefined && { text }) }
  return { event: { type: 'message', channel, message, id, late: late === true, ...extras }, cursor: id }
}

/** `cursor` is the position after the gap. It is undefined if messages of the same response follow. */
const gapEntry = ({ reason = '', oldest }: GapJson, cursor: string | undefined): Entry => ({
  event: { type: 'gap', reason, ...(oldest === undefined ? {} : { oldest }) },
  ...(cursor === undefined ? {} : { cursor }),
})

/** Parses the response to a poll. */
export const readPage = (text: string, withText: boolean): { readonly entries: Entry[]; readonly cursor: string } => {
  const page: PageJson = JSON.parse(text)
  const { cursor, messages } = page
  if (typeof cursor !== 'string' || !Array.isArray(messages)) throw new TypeError('this is no answer to a poll')
  const texts = withText ? elementsOf(text, 'messages') : []
  const entries = page.gap ? [gapEntry(page, undefined)] : []
  messages.forEach((each, i) => {
    entries.push(messageEntry(each, withText ? memberOf(texts[i] ?? '', 'message') : undefined))
  })
  entries.push({ cursor })
  return { entries, cursor }
}

export const readMessage = (text: string, withText: boolean): Entry =>
  messageEntry(JSON.parse(text), withText ? memberOf(text, 'message') : undefined)

export const readGap = (text: string, cursor: string | undefined): Entry => gapEntry(JSON.parse(text), cursor)

// The functions below extract parts of JSON text that `JSON.parse` has accepted, without changing a byte.
// Parsing and serializing would change numbers beyond 2^53 and drop repeated keys.

/** Returns the index after the string that begins at `start`. */
const skipString = (text: string, start: number): number => {
  let i = start + 1
  while (text[i] !== '"') i += text[i] === '\\' ? 2 : 1
  return i + 1
}

/** Returns the texts between the top-level commas of an array or object. */
const parts = (text: string): readonly string[] => {
  const found: string[] = []
  let depth = 0
  let start = 0
  for (let i = 0; i < text.length; ) {
    const char = text[i]
    if (char === '"') {
      i = skipString(text, i)
      continue
    }
    if (char === '[' || char === '{') {
      if (depth === 0) start = i + 1
      depth++
    } else if (char === ']' || char === '}') {
      depth--
      if (depth === 0) found.push(text.slice(start, i))
    } else if (char === ',' && depth === 1) {
      found.push(text.slice(start, i))
      start = i + 1
    }
    i++
  }
  return found.map((part) => part.trim()).filter((part) => part !== '')
}

/** Returns the text of the member `name` of an object. */
export const memberOf = (text: string, name: string): string | undefined => {
  for (const part of parts(text)) {
    const end = skipString(part, 0)
    if (JSON.parse(part.slice(0, end)) === name) return part.slice(part.indexOf(':', end) + 1).trim()
  }
  return undefined
}

/** Returns the text of each element of the array in the member `name`. */
export const elementsOf = (text: string, name: string): readonly string[] => parts(memberOf(text, name) ?? '')

/** Joins the lines of JSON text. Line breaks only occur between tokens, because strings escape them. */
export const onOneLine = (text: string): string => text.replace(/[\r\n]+/g, ' ')
