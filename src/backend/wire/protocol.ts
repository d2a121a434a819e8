import { badFrame, closeCodes, Refusal } from '../mesh/close-codes.js'

/** A range of protocol versions, including both ends. */
export interface Protocols {
  readonly min: number
  readonly max: number
}

/**
 * The protocols that this node supports. Each change of a frame or its meaning raises `max`.
 * `min` must include the previous release, so that nodes can be upgraded one by one (test/process/upgrade.test.ts).
 * 1: first version. 2: a record may have `traceparent`. 3: `state` names forgotten origins, `sync` those that
 * returned. 4: a record with a key has `seen` and `holdMs`. 5: a claim has `clocks`. 6: the first record of a batch
 * has `more`, the number of records that follow. 7: observers can follow a node. 8: they say so
 * themselves (`presence`). 9: `sync` has the ends of dead origins. 10: a record may have `forwardId`.
 * Peers with an older protocol get messages without the newer fields.
 */
export const protocols: Protocols = { min: 1, max: 10 }

/** Older nodes don't know this message. */
export const presenceSince = 8

/** Protocols of nodes that announce none. */
export const unannounced: Protocols = { min: 1, max: 1 }

/** Header of the WebSocket upgrade and its response. It must precede all frames, because it decides their form. */
export const protocolHeader = 'Carillon-Protocol'

export const announce = ({ min, max }: Protocols): string => `${min}-${max}`

const rangeOf = (header: unknown): Protocols | undefined => {
  if (header === undefined) return unannounced
  const [, min, max] = /^(\d{1,6})-(\d{1,6})$/.exec(String(header)) ?? []
  return Number(min) <= Number(max) ? { min: Number(min), max: Number(max) } : undefined
}

const inWords = ({ min, max }: Protocols): string => (min === max ? `protocol ${min}` : `protocols ${min} to ${max}`)

/** Returns the highest protocol that both sides support, or a refusal. */
export const agree = (own: Protocols, header: unknown): number | Refusal => {
  const theirs = rangeOf(header)
  if (!theirs) return badFrame('no range of protocols')
  const highest = Math.min(own.max, theirs.max)
  if (highest >= Math.max(own.min, theirs.min)) return highest
  return new Refusal(closeCodes.wrongVersion, `it speaks ${inWords(theirs)}, and this node ${inWords(own)}`)
}
