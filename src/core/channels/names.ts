// The internal forms of channel names: for patterns, for messages on several channels, and for presence. Clients cannot
// put control characters into names, so the node uses them as separators.
import type { Membership } from '../step.js'

const patternMark = '\u0003'

/** Returns the name under which a pattern appears among the channels of a subscriber. */
export const patternName = (pattern: string): string => patternMark + pattern

export const isPatternName = (name: string): boolean => name.startsWith(patternMark)

/** Returns a pattern as its client wrote it. Other names stay unchanged. */
export const plainName = (name: string): string => (isPatternName(name) ? name.slice(1) : name)

const separator = '\n'

/**
 * Joins several channel names into the one string that a record stores. The result does not depend on their order or on
 * repetitions.
 */
export const joinNames = (names: readonly string[]): string => [...new Set(names)].sort().join(separator)

export const isJoined = (channel: string): boolean => channel.includes(separator)

/** Returns the channels of a message, in alphabetical order. */
export const namesIn = (channel: string): readonly string[] =>
  isJoined(channel) ? channel.split(separator) : [channel]

/** A channel with this prefix carries lists of members. Only nodes publish there. */
export const presencePrefix = 'presence:'

export const isPresenceName = (name: string): boolean => name.startsWith(presencePrefix)

/**
 * Returns the name of the internal database that holds a database's presence leases. Clients cannot name it, because it
 * has a control character.
 */
export const leaseDatabaseOf = (database: string): string => `${database}\u0001`

export const isLeaseDatabase = (database: string): boolean => database.endsWith('\u0001')

/** Returns the name of a database for the status and the log, in which that of a lease database would be unreadable. */
export const describeDatabase = (database: string): string =>
  isLeaseDatabase(database) ? `${publicDatabaseOf(database)} (presence)` : database

/** Returns the name of the database that clients see, for either that database or its internal lease database. */
export const publicDatabaseOf = (database: string): string =>
  isLeaseDatabase(database) ? database.slice(0, -1) : database

/**
 * The kinds of channels in the hidden lease database. A session has a `lease`, and after leaving a tombstone, `left`. A
 * member has the latest `update` of its state, and a `copy` of that update, which is rewritten to keep it from
 * expiring.
 */
export type PresenceKind = 'lease' | 'left' | 'update' | 'copy'

/**
 * The parts of a channel's name in the lease database. The session is empty for a member's state, and if the client
 * gave none.
 */
export type PresenceName = readonly [room: string, member: string, session: string, kind: PresenceKind]

export const joinPresenceName = (...parts: PresenceName): string => parts.join('\0')

export const splitPresenceName = (name: string): PresenceName => name.split('\0') as unknown as PresenceName

export const leaseName = ({ channel, id, session = '' }: Membership): string =>
  joinPresenceName(channel, id, session, 'lease')

/**
 * Given the name of one channel in the lease database, returns that of the channel of another kind for the same member
 * and session.
 */
export const siblingName = (name: string, kind: PresenceKind): string =>
  name.slice(0, name.lastIndexOf('\0') + 1) + kind
