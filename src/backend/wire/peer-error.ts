/** Codes for closing a peer link. The peer gets no further details. */
export const closeCodes = {
  /** The node dialled itself. */
  itself: 1000,
  /** This node is stopping. */
  goingAway: 1001,
  /** The queue is full, there are too many links, the peer is blocked for a while, or it must prove itself again. */
  tryLater: 1013,
  /** The peer sent an invalid frame or broke the protocol. */
  badFrame: 4400,
  wrongSecret: 4401,
  wrongCluster: 4402,
  wrongVersion: 4403,
  tooSlow: 4408,
  /** The two nodes keep another link. */
  doubled: 4409,
} as const

/** Explains the error to the operators of both nodes. */
export const secretsDiffer = 'the secrets differ: all nodes need the same one (--secret-file)'

/** Explains the code that the other node sent. */
const meanings = new Map<number | string, string>([
  [closeCodes.wrongSecret, secretsDiffer],
  [closeCodes.wrongCluster, 'it is of another cluster (--cluster)'],
  [closeCodes.wrongVersion, 'it speaks another version'],
  [closeCodes.tryLater, 'it takes no more connections at present'],
  [closeCodes.tooSlow, 'it does not answer in time'],
  ['Unexpected server response: 503', 'too many connections wait at its peer port'],
  ['Unexpected server response: 404', 'this is a client port; --join needs the peer port, usually 7500'],
  ['TLS_MISSING', 'it speaks TLS and this node does not: start this node with --tls-cert and --tls-key'],
])

/** Network errors without any response. A connection that ends without a byte may come from a proxy. */
const silence = /^(E(CONN|HOST|NET|PIPE|TIMEDOUT|NOTFOUND|AI_|ADDR)|socket hang up$)/

/** True if this error proves that something answers at the address. */
export const isAnswer = (code: number | string): boolean =>
  typeof code === 'number' ? code !== closeCodes.goingAway && code !== 1006 : !silence.test(code)

const otherTls =
  'one of the two nodes speaks TLS and the other does not, or no node is there: check --tls-cert and --join'

export const meaningOf = (code: number | string): string => {
  const known = meanings.get(code)
  if (known) return known
  if (typeof code === 'number' || !isAnswer(code)) return `no link (${code})`
  // A node with TLS answers 400 to a connection without.
  if (/^Unexpected server response: (?!400)/.test(code))
    return `a web server answers there; --join needs the peer port of a node, usually 7500 (${code})`
  if (/^(EPROTO|HPE_|Unexpected server|ERR_SSL_(WRONG|PACKET|HTTP))/.test(code)) return `${otherTls} (${code})`
  if (/CERT|SIGNATURE|ISSUER|ALTNAME|SSL/.test(code))
    return `the certificates of the two nodes don't fit: check --tls-cert and --peer-ca of both (${code})`
  return `no node answers there: check --join, and whether that node hangs (${code})`
}

/** An error of a peer with the code to close its link. Parsers throw it; `attempt` turns it into a return value. */
export class PeerError extends Error {
  override readonly name = 'Refusal'
  constructor(
    readonly code: number,
    readonly reason: string,
  ) {
    super(reason)
  }
}

export const tooSlow = new PeerError(closeCodes.tooSlow, 'too slow')

export const badFrame = (reason: string): PeerError => new PeerError(closeCodes.badFrame, reason)
