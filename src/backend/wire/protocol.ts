import { badFrame, closeCodes, PeerError } from './peer-error.js'

/** A range of protocol versions, including both ends. */
export interface Protocols {
  readonly min: number
  readonly max: number
}

/**
 * The protocols that this node supports. The first change of a frame after a release raises `max`. `min` includes the
 * previous release, so that nodes can be upgraded one by one.
 */
export const protocols: Protocols = { min: 1, max: 1 }

/** Header of the WebSocket upgrade and its response. It must precede all frames, because it decides their form. */
export const protocolHeader = 'Carillon-Protocol'

export const announce = ({ min, max }: Protocols): string => `${min}-${max}`

const rangeOf = (header: unknown): Protocols | undefined => {
  const [, min, max] = /^(\d{1,6})-(\d{1,6})$/.exec(String(header)) ?? []
  return Number(min) <= Number(max) ? { min: Number(min), max: Number(max) } : undefined
}

const inWords = ({ min, max }: Protocols): string => (min === max ? `protocol ${min}` : `protocols ${min} to ${max}`)

/** Returns the highest protocol that both sides support, or a refusal. */
export const agree = (own: Protocols, header: unknown): number | PeerError => {
  const theirs = rangeOf(header)
  if (!theirs) return badFrame('no range of protocols')
  const highest = Math.min(own.max, theirs.max)
  if (highest >= Math.max(own.min, theirs.min)) return highest
  return new PeerError(closeCodes.wrongVersion, `it speaks ${inWords(theirs)}, and this node ${inWords(own)}`)
}
