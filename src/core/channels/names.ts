// Builds and parses internal names. Internal tenants have such names, and so do the channels that stand for a pattern,
// a purge marker, a message with several channels, or presence data. Clients cannot put control characters into names,
// so the node uses control characters as marks and separators.
import type { Membership } from '../step.js'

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
 * The target of the marker which says that messages for a tenant were lost before they reached the cluster. No channel
 * has this name, so the marker purges nothing. Each subscriber of the tenant receives a gap when it passes the marker.
 */
export const lossTarget = '\u0002'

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
 * What a tenant holds. Only `public` tenants can be named by clients.
 * - `leases`: the presence leases of a public tenant, or the leases of occupancy.
 * - `revocations`: the revoked and banned users of all tenants.
 * - `values`: on JetStream, the saved last values of another tenant.
 * - `positions`: how far the messages of each tenant have been posted as webhooks.
 */
export type TenantKind = 'public' | 'leases' | 'revocations' | 'values' | 'positions'

/**
 * The codes of the control characters that end the names of internal tenants. The codes must not change, because the
 * names are stored and sent to other nodes.
 */
const leasesMark = 1
const valuesMark = 6

export const leaseTenantOf = (tenant: string): string => tenant + String.fromCharCode(leasesMark)

export const valueTenantOf = (tenant: string): string => tenant + String.fromCharCode(valuesMark)

/**
 * The internal tenant that stores the occupancy leases. Such a lease describes a whole process, with the subscribers
 * of all tenants, so it belongs to no public tenant.
 */
export const occupancyTenant = leaseTenantOf('')

export const revocationTenant = '\u0002'

/** The codes 4 and 5 are taken by the `floorTags` of the peer protocol. */
const positionsMark = 3

export const positionTenant = String.fromCharCode(positionsMark)

/** Returns what a tenant holds, judging by its name. It is called for every message, so it must not allocate. */
export const kindOf = (tenant: string): TenantKind => {
  const mark = tenant.charCodeAt(tenant.length - 1)
  if (mark === leasesMark) return 'leases'
  if (mark === valuesMark) return 'values'
  if (mark === positionsMark) return 'positions'
  return tenant === revocationTenant ? 'revocations' : 'public'
}

/** The inverse of `leaseTenantOf`. Any other tenant is returned unchanged. */
export const publicTenantOf = (tenant: string): string => (kindOf(tenant) === 'leases' ? tenant.slice(0, -1) : tenant)

/** Returns a tenant's name as it is shown in the status and in log output, without control characters. */
export const describeTenant = (tenant: string): string => {
  const kind = kindOf(tenant)
  if (kind === 'values') return `${describeTenant(tenant.slice(0, -1))} (last values)`
  if (kind === 'leases') return tenant === occupancyTenant ? '(occupancy)' : `${publicTenantOf(tenant)} (presence)`
  return kind === 'public' ? tenant : `(${kind})`
}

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

/** Returns which kind of presence data an internal presence channel stores. */
export const presenceKindOf = (name: string): PresenceKind => splitPresenceName(name)[3]

export const leaseName = ({ channel, id, presenceSession = '' }: Membership): string =>
  joinPresenceName(channel, id, presenceSession, 'lease')

/**
 * Takes a channel name in the internal presence tenant, and returns the name with the same room, user and presence
 * session but a different `kind`.
 */
export const siblingName = (name: string, kind: PresenceKind): string =>
  name.slice(0, name.lastIndexOf('\0') + 1) + kind
