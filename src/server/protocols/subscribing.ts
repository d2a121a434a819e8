// The code that all subscribing protocols share: parsing and authorizing channels, patterns and room membership, and
// formatting delivered messages.

import { isPresenceName, patternName } from '../../core/channels/names.js'
import { bytesIn, isBinary } from '../../core/log/record.js'
import type { DeliveredEphemeral, DeliveredMessage, Membership } from '../../core/step.js'
import type { ByteString } from '../../shared/byte-string.js'
import { NodeError } from '../../shared/errors.js'
import { parseJson } from '../../shared/parse-json.js'
import type { Identity } from '../http/access/authenticator.js'
import { Grants } from '../http/access/grants.js'
import { type Authorized, type BaseRequest, isUnnamed } from '../http/base-request.js'
import type { HttpOptions } from '../http/limits.js'
import { checkChannel, isValidName } from '../http/names.js'
import { isNull, readList, readString, refuse, wrongType } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import { toByteString } from '../json/to-byte-string.js'

/** Parses a list of channel names, and removes duplicates. */
export const readChannels = (reader: JsonReader, options: HttpOptions): readonly string[] => {
  if (reader.kind !== 'array') wrongType(reader, 'channels must be a list of strings')
  reader.open()
  if (!reader.nextItem()) return []
  // Create the array with its first channel already in it, which avoids growing an empty array. Nearly all requests
  // name a single channel.
  const channels = [checkChannel(readString(reader, 'a channel'), options)]
  while (reader.nextItem()) {
    if (channels.length === options.maxChannelsPerRequest) refuse(`at most ${options.maxChannelsPerRequest} channels`)
    channels.push(checkChannel(readString(reader, 'a channel'), options))
  }
  return channels.length > 1 ? [...new Set(channels)] : channels
}

/**
 * The channels, patterns and room membership that a subscriber requests. The names in `channels` have been validated;
 * the other fields are validated by `authorize`.
 */
export interface SubscribeRequest {
  readonly channels?: readonly string[] | undefined
  readonly patterns?: readonly string[] | undefined
  readonly member?: string | undefined
  readonly presence_session?: string | undefined
  /** The member's profile that other members of the room see, such as a display name, as the text of a JSON object. */
  readonly info?: string | undefined
  /** The subscription tokens, which add to the permissions of the connection. */
  readonly tokens?: readonly string[] | undefined
  /** See `PushSubscription.grant`. */
  readonly grant?: Identity | undefined
}

/** Reads a JSON object, and returns its source text without parsing it. */
export const readObjectText = (reader: JsonReader, name: string): string => {
  if (reader.kind !== 'object') wrongType(reader, `${name} must be an object`)
  return Buffer.from(reader.raw(), 'latin1').toString()
}

/** Parses the field `tokens`, a list of subscription tokens. */
export const readTokens = (reader: JsonReader, { maxSubscriptionTokens }: HttpOptions): readonly string[] =>
  readList(reader, 'tokens', (index) =>
    index < maxSubscriptionTokens
      ? readString(reader, 'a token')
      : refuse(`at most ${maxSubscriptionTokens} tokens: split the subscription or the batch`),
  )

export const subscribeReaders = {
  patterns: (reader: JsonReader) => readList(reader, 'patterns', () => readString(reader, 'a pattern')),
  member: (reader: JsonReader) => (isNull(reader) ? undefined : readString(reader, 'member')),
  presence_session: (reader: JsonReader) => (isNull(reader) ? undefined : readString(reader, 'presence_session')),
  info: (reader: JsonReader) => (isNull(reader) ? undefined : readObjectText(reader, 'info')),
}

/**
 * Returns the pattern if it is a valid channel name with at most `maxStarsPerPattern` wildcards, or throws NodeError.
 */
export const checkPattern = (pattern: string, options: HttpOptions): string => {
  const stars = checkChannel(pattern, options).split('*').length - 1
  return stars > options.maxStarsPerPattern
    ? refuse(`a pattern has at most ${options.maxStarsPerPattern} stars`)
    : pattern
}

/** Returns the channels and patterns as one list for the core. Throws NodeError for an invalid pattern. */
const resolveNames = ({ channels = [], patterns }: SubscribeRequest, options: HttpOptions): readonly string[] => {
  if (!patterns) return channels
  const { maxPatternsPerRequest } = options
  if (patterns.length > maxPatternsPerRequest) refuse(`at most ${maxPatternsPerRequest} patterns: use broader patterns`)
  return [...channels, ...new Set(patterns.map((pattern) => patternName(checkPattern(pattern, options))))]
}

/** Throws NodeError if a room member's id or presence session id is invalid. */
export const checkMember = (id: string, presenceSession: string | undefined, { maxMemberBytes }: HttpOptions): void => {
  if (!isValidName(id, maxMemberBytes)) refuse(`member is 1 to ${maxMemberBytes} bytes without control characters`)
  if (presenceSession !== undefined && !/^[\w-]{1,64}$/.test(presenceSession))
    refuse('presence_session is 1 to 64 letters, digits, - or _')
}

/**
 * Encodes a member of a presence room as JSON for the room's member list. If access control is on, the member's profile
 * (`info`) is taken from the token rather than from the request, so that users cannot forge their profile. The profile
 * in the room's own token (`grant`) takes precedence, because it may have the user's role in that room.
 */
const encodeMember = (
  id: string,
  requestedInfo: string | undefined,
  { identity, context }: BaseRequest,
  grant: Identity | undefined,
): ByteString => {
  const { maxInfoBytes } = context.options
  const claimedInfo = grant?.info ?? identity.info
  if (requestedInfo !== undefined && claimedInfo === undefined && !isUnnamed(identity))
    throw new NodeError('forbidden', 'with a token, info must be in the info claim of that token')

  const text = claimedInfo === undefined ? requestedInfo : JSON.stringify(claimedInfo)
  if (text === undefined) return toByteString(JSON.stringify({ id }))
  const info = Buffer.byteLength(text) <= maxInfoBytes ? parseJson(text) : undefined
  const isObject = typeof info === 'object' && info !== null && !Array.isArray(info)
  if (!isObject) refuse(`info must be a JSON object of at most ${maxInfoBytes} bytes`)
  return toByteString(JSON.stringify({ id, info }))
}

/**
 * Returns the client's membership in each presence room among its channels, or undefined if it gives no `member`.
 * Throws NodeError if the presence fields are invalid.
 */
const createMemberships = (
  request: BaseRequest,
  { channels = [], member, presence_session: presenceSession, info, grant }: SubscribeRequest,
): readonly Membership[] | undefined => {
  if (member === undefined) {
    if (info === undefined && presenceSession === undefined) return undefined
    const given = info ? 'info' : 'presence_session'
    return refuse(`${given} needs member`)
  }

  checkMember(member, presenceSession, request.context.options)
  const rooms = channels.filter(isPresenceName)
  if (rooms.length === 0) refuse('member needs a channel that begins with presence:')
  const ownEntry = grant ? undefined : encodeMember(member, info, request, undefined)
  return rooms.map((channel) => {
    const roomGrant = grant instanceof Grants ? grant.select('publish', channel) : grant
    return { channel, id: member, presenceSession, entry: ownEntry ?? encodeMember(member, info, request, roomGrant) }
  })
}

/**
 * Validates what a client wants to subscribe to, checks the client's permissions, and returns the channels and
 * memberships for the core. Throws NodeError if the request is invalid or forbidden.
 */
export const authorize = (request: BaseRequest, subscribeRequest: SubscribeRequest): Authorized => {
  const memberships = createMemberships(request, subscribeRequest)
  const names = resolveNames(subscribeRequest, request.context.options)
  const channels = request.authorizeChannels(names, memberships, subscribeRequest.grant)
  return { channels, memberships, grant: subscribeRequest.grant }
}

/**
 * Limits a long poll's waiting time, so that the poll ends no later than when the client's token or session expires.
 */
export const clampWaitMs = (waitMs: number, { untilMs, maxWaitMs = waitMs }: Identity): number => {
  const validForMs = untilMs === undefined ? Number.POSITIVE_INFINITY : Math.max(0, untilMs - performance.now())
  return Math.min(waitMs, maxWaitMs, validForMs)
}

/** Matches printable ASCII without quotes or backslashes, which needs no escaping in a JSON string. */
const unescaped = /^[ !#-[\]-~]*$/

const quote = (text: string): ByteString => (unescaped.test(text) ? `"${text}"` : toByteString(JSON.stringify(text)))

/** Returns the field `channels`, preceded by a comma, if the subscriber follows several of a message's channels. */
export const encodeChannelsField = ({ channels }: Pick<DeliveredMessage, 'channels'>): ByteString =>
  channels ? `,"channels":[${channels.map(quote)}]` : ''

/** Returns the start of a message's own JSON, up to and including the field `message_id`. */
export const encodePayloadStart = ({ head, id }: DeliveredMessage): ByteString =>
  head === '' ? `{"message_id":"${id}",` : `${head}"${id}"`

/** Returns the rest of a message's own JSON: the published bytes unchanged, or the base64 of a binary message. */
export const encodePayloadRest = (message: Pick<DeliveredMessage, 'tail'>): ByteString =>
  isBinary(message) ? `"base64":"${btoa(bytesIn(message))}"}` : message.tail

/**
 * Returns the start of the JSON in which a message is delivered to subscribers, without the opening brace. The results
 * of `encodePayloadRest` and `encodeMessageEnd` follow it.
 */
export const encodeMessageStart = (message: DeliveredMessage): ByteString =>
  `"channel":${quote(message.channel)}${encodeChannelsField(message)},"message":${encodePayloadStart(message)}`

/**
 * Returns the end of a delivered message's JSON, which follows the payload: optional metadata fields, and the closing
 * brace.
 */
export const encodeMessageEnd = (message: Pick<DeliveredMessage, 'tail' | 'attributes'>): ByteString =>
  `${message.attributes ?? ''}${isBinary(message) ? ',"binary":true}' : '}'}`

/** Returns the JSON in which an ephemeral message is delivered to subscribers, without the opening brace. */
export const encodeEphemeral = (message: DeliveredEphemeral): ByteString => {
  const { channel, producer, sequence, ttlMs } = message
  const start = `"channel":${quote(channel)}${encodeChannelsField(message)},"message":{${encodePayloadRest(message)}`
  const details = `,"ephemeral":true,"producer":"${producer}","sequence":${sequence},"ttl":${ttlMs / 1000}`
  return start + details + encodeMessageEnd(message)
}
