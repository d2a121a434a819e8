// The internal forms of channel names: for patterns, purges, messages on several channels, and presence. Clients cannot
// put control characters into names, so the node uses them as separators.
import type { Membership } from '../step.js'
import { revocationTenant } from './revocations.js'

const patternMark = '\u0003'

/** Returns the name under which a pattern appears among the channels of a subscriber. */
export const patternName = (pattern: string): string => patternMark + pattern

export const isPatternName = (name: string): boolean => name.startsWith(patternMark)

/**
 * Converts the internal name of a pattern subscription back to the pattern that the client sent. An ordinary channel
 * name is returned unchanged.
 */
export const plainName = (name: string): string => (isPatternName(name) ? name.slice(1) : name)

const markerMark = '\u0007'

/** Returns the internal channel that holds the marker of a purge. `target` is a channel, or a `patternName`. */
export const markerName = (target: string): string => markerMark + target

export const isMarkerName = (name: string): boolean => name.startsWith(markerMark)

/** The inverse of `markerName`. */
export const targetOf = (marker: string): string => marker.slice(1)

/**
 * The tenant of a pseudo-floor, in which one node sends `OriginLog.expiredUpTo` to another. The name of its channel is
 * the sender's `RetentionRules.fingerprint`.
 */
export const expiredTenant = '\u0004'
/** The tenant of a pseudo-floor that carries one of `PrefixFloors`. The name of its channel is `^` and the prefix. */
export const prefixTenant = '\u0005'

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

/** A channel with this prefix carries the member lists of a presence room. Only nodes can publish to such a channel. */
export const presencePrefix = 'presence:'

export const isPresenceName = (name: string): boolean => name.startsWith(presencePrefix)

/**
 * Returns the name of the internal tenant that holds a tenant's presence leases. Clients cannot name it, because it
 * has a control character.
 */
export const leaseTenantOf = (tenant: string): string => `${tenant}\u0001`

/** The internal tenant with the leases of occupancy. They belong to processes, and so to no public tenant. */
export const occupancyTenant = leaseTenantOf('')

export const isLeaseTenant = (tenant: string): boolean => tenant.endsWith('\u0001')

/**
 * Returns a tenant's name as it is shown in the status and in log output. The name of an internal presence tenant
 * contains a control character, which is replaced by " (presence)".
 */
export const describeTenant = (tenant: string): string => {
  if (isValueTenant(tenant)) return `${describeTenant(tenant.slice(0, -1))} (last values)`
  if (tenant === revocationTenant) return '(revocations)'
  if (tenant === occupancyTenant) return '(occupancy)'
  return isLeaseTenant(tenant) ? `${publicTenantOf(tenant)} (presence)` : tenant
}

/** Returns the name under which JetStream has the stream with a tenant's saved last values. */
export const valueTenantOf = (tenant: string): string => `${tenant}\u0006`

export const isValueTenant = (tenant: string): boolean => tenant.endsWith('\u0006')

/**
 * Returns the public name of a tenant. For the internal tenant that stores another tenant's presence leases, that is
 * the other tenant's name.
 */
export const publicTenantOf = (tenant: string): string => (isLeaseTenant(tenant) ? tenant.slice(0, -1) : tenant)

/**
 * The kinds of channels in the internal presence tenant:
 * - `lease`: says that a user is in a room, for one presence session.
 * - `left`: says that the user has ended that presence session with a leave.
 * - `update`: the latest presence state that the user has published.
 * - `copy`: a copy of that state, which is republished so that the state does not expire.
 */
export type PresenceKind = 'lease' | 'left' | 'update' | 'copy'

/**
 * The parsed name of an internal channel that stores presence data. `presenceSession` is empty if the channel stores a
 * user's presence state, or if the client gave no session id.
 */
export type PresenceName = readonly [room: string, member: string, presenceSession: string, kind: PresenceKind]

export const joinPresenceName = (...parts: PresenceName): string => parts.join('\0')

export const splitPresenceName = (name: string): PresenceName => name.split('\0') as unknown as PresenceName

export const leaseName = ({ channel, id, presenceSession = '' }: Membership): string =>
  joinPresenceName(channel, id, presenceSession, 'lease')

/**
 * Takes a channel name in the internal presence tenant, and returns the name with the same room, user and presence
 * session but a different `kind`.
 */
export const siblingName = (name: string, kind: PresenceKind): string =>
  name.slice(0, name.lastIndexOf('\0') + 1) + kind
