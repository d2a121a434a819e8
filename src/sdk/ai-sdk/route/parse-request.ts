// Reads the body of a POST. Whatever passes here is saved, and becomes part of every later prompt of its chat. So a
// value that the SDK cannot convert is refused, because it would break the chat for good.
import { safeValidateUIMessages, type UIMessage } from 'ai'
import { type Part, turnPartType } from '../messages.js'
import type { ChatChange, ToolResult, TurnRequest } from '../protocol.js'
import type { ChatRouteOptions } from './options.js'
import { createRefusal } from './refusal.js'

export const requestLimits = {
  /** The default of the option `maxRequestBytes`. */
  bytes: 4 * 2 ** 20,
  /** How deeply the JSON may be nested. Copying or serializing a much deeper value overflows the stack. */
  depth: 64,
  /** The most values in the JSON. A million of them would block the process for seconds, and so delay other users. */
  values: 20_000,
  messageIdLength: 256,
}

type Fields = Readonly<Record<string, unknown>>

const isObject = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

const createBadRequest = (message: string): Error => createRefusal('bad_request', message)

/** Returns the body of a POST. Throws `Refusal` if it is invalid. */
export const parseTurnRequest = async (
  request: Request,
  {
    maxRequestBytes = requestLimits.bytes,
    fileSchemes = [],
  }: Pick<ChatRouteOptions, 'maxRequestBytes' | 'fileSchemes'>,
): Promise<TurnRequest> => {
  // A page of another origin can send other content types with the user's cookies, and without a preflight.
  const isJson = /^application\/json\s*(;|$)/i.test(request.headers.get('content-type') ?? '')
  if (!isJson) throw createBadRequest('The request must have the content type application/json.')

  const text = await readText(request, maxRequestBytes)
  checkComplexity(text)
  const { version, change, body } = parseObject(text)

  const isVersion = version === null || typeof version === 'string' || typeof version === 'number'
  if (!isVersion) throw createBadRequest('The request must name the version of the chat that it follows.')
  if (body !== undefined && !isObject(body)) throw createBadRequest('The field body must be an object.')
  return { version, change: await parseChange(change, ['http', 'https', ...fileSchemes]), body }
}

const readText = async ({ body }: Request, maxBytes: number): Promise<string> => {
  if (!body) return ''
  const reader = body.getReader()
  const decoder = new TextDecoder()
  let text = ''
  let bytes = 0
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    bytes += next.value.byteLength
    if (bytes > maxBytes)
      throw createRefusal('too_large', `A message may have at most ${maxBytes} bytes, with its files.`)
    text += decoder.decode(next.value, { stream: true })
  }
  return text + decoder.decode()
}

/** Enforces the limits on nesting and on the number of values, before the cost of parsing is spent. */
const checkComplexity = (json: string): void => {
  let depth = 0
  let values = 0
  let isInString = false
  for (let i = 0; i < json.length; i++) {
    const character = json[i]
    if (character === '\\') i++
    if (character === '"') isInString = !isInString
    if (isInString) continue

    const opens = character === '{' || character === '['
    if (opens) depth++
    if (character === '}' || character === ']') depth--
    if (opens || character === ',') values++
    if (depth > requestLimits.depth)
      throw createBadRequest(`The JSON may be nested at most ${requestLimits.depth} deep.`)
    if (values > requestLimits.values)
      throw createRefusal('too_large', `The JSON may have at most ${requestLimits.values} values.`)
  }
}

const parseObject = (json: string): Fields => {
  try {
    const value: unknown = JSON.parse(json)
    if (isObject(value)) return value
  } catch {
    // The refusal below covers invalid JSON too.
  }
  throw createBadRequest('The request must be a JSON object.')
}

const parseChange = async (change: unknown, schemes: readonly string[]): Promise<ChatChange> => {
  const { type, message, replaces, after, results } = isObject(change) ? change : ({} as Fields)
  if (type === 'question')
    return { type, message: await parseUserMessage(message, schemes), ...parseEarlierResults(results) }
  if (type === 'edit' && typeof replaces === 'string')
    return { type, replaces, message: await parseUserMessage(message, schemes) }
  if (type === 'regenerate' && typeof after === 'string') return { type, after }
  if (type === 'continue' && Array.isArray(results)) return { type, results: results.map(parseToolResult) }
  throw createBadRequest('The field change must be a question, an edit, a regeneration or a continuation.')
}

/** Returns the field `results` of a question, if it has one. */
const parseEarlierResults = (value: unknown): { results?: ToolResult[] } => {
  if (value === undefined) return {}
  const results = Array.isArray(value) ? value.map(parseToolResult) : undefined
  if (!results || results.some((result) => 'approved' in result && result.approved))
    throw createBadRequest('The results of a question must be a list without approvals. Send those as a continuation.')
  return { results }
}

const parseUserMessage = async (value: unknown, schemes: readonly string[]): Promise<UIMessage> => {
  // Check the types of the parts first, because the SDK's validation is slow for a part that matches no schema.
  const parts = isObject(value) ? value['parts'] : undefined
  if (!Array.isArray(parts) || !parts.every((part) => isUserPart(part, schemes)))
    throw createBadRequest('A message may have only text, files with a valid URL, and data parts.')

  const validated = await safeValidateUIMessages({ messages: [value] })
  const [message] = validated.success ? validated.data : []
  if (message?.role !== 'user') throw createBadRequest('The message must be a valid message with the role user.')
  if (message.id.length > requestLimits.messageIdLength)
    throw createBadRequest(`The id of a message may have at most ${requestLimits.messageIdLength} characters.`)
  return { ...message, parts: message.parts.map(withoutProviderFields) }
}

/**
 * Keeps only the fields that a page may set. Others go to the provider, as its options or as the id of a file that may
 * be another user's.
 */
const withoutProviderFields = (part: Part): Part =>
  Object.fromEntries(Object.entries(part).filter(([name]) => userFields.includes(name))) as Part

const userFields = ['type', 'text', 'mediaType', 'filename', 'url', 'id', 'data']

const isUserPart = (part: Partial<Part> | null, schemes: readonly string[]): boolean => {
  const type = part?.type
  if (part?.type === 'file') return isFileUrl(part.url, schemes)
  if (type === 'text') return true
  return typeof type === 'string' && type.startsWith('data-') && type !== turnPartType
}

/** True for a URL with one of these schemes, and for the kind of data URL that the SDK makes of an attached file. */
const isFileUrl = (url: unknown, schemes: readonly string[]): boolean => {
  if (typeof url !== 'string') return false
  if (schemes.some((scheme) => url.startsWith(`${scheme}:`))) return URL.canParse(url)
  return /^data:[\w.+-]+\/[\w.+-]+(; ?[\w.+="-]+){0,16};base64,[\w+/]*=*$/.test(url)
}

const parseToolResult = (value: unknown): ToolResult => {
  const { toolCallId, approved, reason, output = null, errorText } = isObject(value) ? value : ({} as Fields)
  if (typeof toolCallId !== 'string') throw createBadRequest('A tool result must name its toolCallId.')
  if (typeof approved === 'boolean') return { toolCallId, approved, ...(typeof reason === 'string' && { reason }) }
  if (typeof errorText === 'string') return { toolCallId, errorText }
  return { toolCallId, output }
}
