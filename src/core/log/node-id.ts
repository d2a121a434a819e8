/** Identifies one life of a node: 8 characters of its start time and 6 random ones. As text, older ids sort first. */
export type NodeId = string & { readonly __node: unique symbol }

/** The digits in ASCII order, so that numbers sort as text. They are safe in URLs, headers and JSON. */
export const alphabet = '-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz'

const form = /^[-0-9A-Z_a-z]{14}$/

/** Returns `number` as exactly `width` digits of base 64. It must be a whole number that fits. */
const digits = (number: number, width: number): string => {
  const digitAt = (_: unknown, i: number) => alphabet.charAt(Math.floor(number / 64 ** (width - 1 - i)) % 64)
  return Array.from({ length: width }, digitAt).join('')
}

/** Creates an id from the wall clock in milliseconds and a random number in [0, 1). */
export const makeNodeId = (wallMs: number, random: () => number): NodeId =>
  (digits(wallMs, 8) + digits(Math.floor(random() * 2 ** 36), 6)) as NodeId

/**
 * First character of the id of a stream. Ids of nodes start with their time, and reach this character after the year
 * 2248.
 */
const streamMark = 'z'

/** Returns the id of a stream: its mark, 7 characters of its creation time, and 6 of a digest. */
export const makeStreamId = (createdMs: number, digest: number): NodeId =>
  (streamMark + digits(createdMs, 7) + digits(digest, 6)) as NodeId

export const isStreamId = (id: NodeId): boolean => id.startsWith(streamMark)

export const parseNodeId = (text: unknown): NodeId | undefined =>
  typeof text === 'string' && form.test(text) ? (text as NodeId) : undefined

/** Returns when the node started, by its own wall clock, in milliseconds. */
export const bornAt = (id: NodeId): number =>
  [...id.slice(0, 8)].reduce((ms, digit) => ms * 64 + alphabet.indexOf(digit), 0)
