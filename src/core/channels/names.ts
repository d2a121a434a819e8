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

/**
 * Returns a database's name as it is shown in the status and in log output. The name of an internal presence database
 * contains a control character, which is replaced by " (presence)".
 */
export const describeDatabase = (database: string): string =>
  isLeaseDatabase(database) ? `${publicDatabaseOf(database)} (presence)` : database

/** Returns the name of the database that clients see, for either that database or its internal lease database. */
export const publicDatabaseOf = (database: string): string =>
  isLeaseDatabase(database) ? database.slice(0, -1) : database

/**
 * The kinds of channels in the internal presence database:
 * - `lease`: says that a user is in a room, for one visit.
 * - `left`: says that the user has ended that visit with a leave.
 * - `update`: the latest presence state that the user has published.
 * - `copy`: a copy of that state, which is republished so that the state does not expire.
 */
export type PresenceKind = 'lease' | 'left' | 'update' | 'copy'

/**
 * The parts of a channel name in the internal presence database. `visit` is empty in the channels for a user's state,
 * and for clients that gave no visit.
 */
export type PresenceName = readonly [room: string, member: string, visit: string, kind: PresenceKind]

export const joinPresenceName = (...parts: PresenceName): string => parts.join('\0')

export const splitPresenceName = (name: string): PresenceName => name.split('\0') as unknown as PresenceName

export const leaseName = ({ channel, id, visit = '' }: Membership): string =>
  joinPresenceName(channel, id, visit, 'lease')

/**
 * Takes a channel name in the internal presence database, and returns the name with the same room, user and visit but
 * a different `kind`.
 */
export const siblingName = (name: string, kind: PresenceKind): string =>
  name.slice(0, name.lastIndexOf('\0') + 1) + kind
