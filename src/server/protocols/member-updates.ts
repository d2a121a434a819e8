// Handles the two presence requests of a room member: updating its state, and leaving the room. Both arrive as
// publishes, so the same permissions, quotas and retries apply as for messages. They are stored in the hidden tenant
// that records who is present.
import { isPresenceName, joinPresenceName, leaseTenantOf } from '../../core/channels/names.js'
import { parseCursor } from '../../core/log/cursor.js'
import type { NewMessage } from '../../core/log/record.js'
import { computeVersion } from '../../core/presence/states.js'
import type { PublishFormat } from '../http/base-request.js'
import { readInteger, refuse } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import { toByteString } from '../json/to-byte-string.js'
import { type PublishContext, type PublishDefaults, type PublishItem, toNewMessage } from './publishing.js'
import { checkMember, readObjectText, subscribeReaders } from './subscribing.js'

/** The parsers for the fields that a presence request (a state update or a leave) has instead of `message`. */
export const memberReaders = {
  member: subscribeReaders.member,
  presence_session: subscribeReaders.presence_session,
  state: (reader: JsonReader) => readObjectText(reader, 'state'),
  state_version: (reader: JsonReader) => readInteger(reader, 'state_version', { min: 0, max: Number.MAX_SAFE_INTEGER }),
  leave: (reader: JsonReader): true => reader.raw().trim() === 'true' || refuse('leave must be true'),
}

export type MemberFields = {
  [Name in keyof typeof memberReaders]?: ReturnType<(typeof memberReaders)[Name]> | undefined
}

/**
 * Converts a presence request (a member's state update or leave) to an internal message. Such messages are stored in a
 * reserved tenant that records who is in each room. Throws NodeError if the request is invalid.
 */
export const toMemberUpdate = (
  item: PublishItem & MemberFields,
  context: PublishContext,
  defaults: PublishDefaults,
): NewMessage => {
  const {
    channel: room = '',
    member,
    presence_session: presenceSession,
    state,
    state_version: version,
    leave,
    key,
  } = item
  const { options, user } = context

  if (member === undefined || !isPresenceName(room))
    return refuse('state and leave need member, and a channel that begins with presence:')
  const hasFieldsOfMessage = item.message || item.channels || item.ttl
  if (hasFieldsOfMessage || (state && leave))
    refuse('give one of state, leave and message; state and leave allow neither channels nor ttl')
  if (leave && presenceSession === undefined)
    refuse('leave needs the presence_session with which the member has subscribed')
  checkMember(member, presenceSession, options)

  // Normalize the JSON of the presence member's state by parsing and serializing it. The room's member list, which
  // contains the state, later goes through the same round trip, and its text must not change then.
  const tail = state === undefined ? 'left' : toByteString(JSON.stringify(JSON.parse(state)))
  if (tail.length > options.maxInfoBytes) refuse(`state must be a JSON object of at most ${options.maxInfoBytes} bytes`)

  // A presence update with a `state_version` repeats a state that the member has sent before. Mark it as a `copy`
  // rather than an `update`, so that it cannot overwrite a newer state of the member.
  const kind = version === undefined ? 'update' : 'copy'
  const prefix = version === undefined ? '' : `${version} `
  const channel = leave
    ? joinPresenceName(room, member, presenceSession ?? '', 'left')
    : joinPresenceName(room, member, '', kind)

  // The record expires after twice the presence timeout. `ttl` is in seconds.
  const ttl = (2 * options.presenceTimeoutMs) / 1000
  const record = { channel, key, message: { head: '', tail: prefix + tail, ownId: undefined }, ttl }
  return toNewMessage(record, { options, user, tenant: leaseTenantOf(context.tenant) }, defaults)
}

/**
 * Adapts the publish response for presence requests (a member's state update or leave). The response then has version
 * numbers, as shown in a room's member list, in place of message ids. A message id would be useless, because nobody can
 * subscribe to these requests.
 */
export const withVersions =
  (format: PublishFormat): PublishFormat =>
  (outcome) => {
    const cursors = outcome.ids.map((id) => parseCursor(id, Number.POSITIVE_INFINITY))
    const versions = cursors.map((cursor) => computeVersion(cursor?.origins[0], cursor?.time ?? 0))
    const { message_id: _, message_ids: batch, ...rest } = JSON.parse(format(outcome))
    return JSON.stringify(batch ? { versions, ...rest } : { version: versions[0], ...rest })
  }
