// How two nodes agree on a version of the peer protocol, which lets a cluster be upgraded one node at a time.
import { badFrame, closeCodes, PeerError } from './peer-error.js'

/** A range of protocol versions, including both ends. */
export interface Protocols {
  readonly min: number
  readonly max: number
}

/**
 * The protocol versions that this node supports. Raise `max` whenever you change a frame's format.
 * Keep `min` low enough to include the previous minor release's version, so that rolling upgrades work.
 */
export const protocols: Protocols = { min: 11, max: 11 }

/**
 * The HTTP header in which both nodes announce their protocol versions during the WebSocket upgrade. A header is used
 * because the version must be known before any frame can be parsed.
 */
export const protocolHeader = 'Carillon-Protocol'

export const formatRange = ({ min, max }: Protocols): string => `${min}-${max}`

/** Parses a header of the form `MIN-MAX`. Returns undefined if it is invalid. */
const parseRange = (header: unknown): Protocols | undefined => {
  const match = /^(\d{1,6})-(\d{1,6})$/.exec(String(header))
  if (!match) return undefined
  const min = Number(match[1])
  const max = Number(match[2])
  return min <= max ? { min, max } : undefined
}

const describeRange = ({ min, max }: Protocols): string =>
  min === max ? `protocol ${min}` : `protocols ${min} to ${max}`

/** Returns the highest protocol version that both sides support, or an error that names both ranges. */
export const negotiateVersion = (own: Protocols, header: unknown): number | PeerError => {
  const theirs = parseRange(header)
  if (!theirs) return badFrame('no range of protocols')
  const highest = Math.min(own.max, theirs.max)
  if (highest >= Math.max(own.min, theirs.min)) return highest
  return new PeerError(
    closeCodes.wrongVersion,
    `it speaks ${describeRange(theirs)}, and this node ${describeRange(own)}`,
  )
}
