// Creates and parses the ids that name an origin: one incarnation of a node, or one JetStream stream.

/**
 * Identifies one incarnation of a node, from start to exit: 8 characters for its start time and 6 random characters.
 * Older ids sort first as strings.
 */
export type NodeId = string & { readonly __node: unique symbol }

/**
 * The digits of base 64 in ASCII order, so that numbers of equal length sort as strings. They need no escaping in URLs,
 * headers or JSON.
 */
export const alphabet = '-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz'

const form = /^[-0-9A-Z_a-z]{14}$/

/** Returns a non-negative integer as exactly `width` digits of base 64. */
const digits = (number: number, width: number): string => {
  const digitAt = (_: unknown, i: number) => alphabet.charAt(Math.floor(number / 64 ** (width - 1 - i)) % 64)
  return Array.from({ length: width }, digitAt).join('')
}

/**
 * Creates the id for a new incarnation of a node, from the wall-clock time in milliseconds and a source of random
 * numbers in [0, 1).
 */
export const createNodeId = (wallMs: number, random: () => number): NodeId =>
  (digits(wallMs, 8) + digits(Math.floor(random() * 2 ** 36), 6)) as NodeId

/**
 * The first character of the id of every JetStream stream, which distinguishes it from node ids. A node id begins with
 * a timestamp, which will not start with this character before the year 2248.
 */
const jetStreamMark = 'z'

/**
 * Returns the id of a JetStream stream: the prefix `z`, 7 characters for its creation time, and 6 for a digest of its
 * name.
 */
export const createJetStreamId = (createdMs: number, digest: number): NodeId =>
  (jetStreamMark + digits(createdMs, 7) + digits(digest, 6)) as NodeId

export const isJetStreamId = (id: NodeId): boolean => id.startsWith(jetStreamMark)

export const parseNodeId = (text: unknown): NodeId | undefined =>
  typeof text === 'string' && form.test(text) ? (text as NodeId) : undefined

/**
 * Returns when the node with this id started, or the JetStream stream was created, in milliseconds by its own wall
 * clock.
 */
export const startTimeOf = (id: NodeId): number => {
  const timeDigits = id.slice(isJetStreamId(id) ? 1 : 0, 8)
  let ms = 0
  for (const digit of timeDigits) ms = ms * 64 + alphabet.indexOf(digit)
  return ms
}

/** True if both lists hold the same ids in the same order. */
export const sameIds = (a: readonly NodeId[], b: readonly NodeId[] | undefined): boolean =>
  a === b || (a.length === b?.length && a.every((id, i) => id === b[i]))
