// The errors of links between nodes: their WebSocket close codes, and their explanations for operators.

/** The codes with which a node closes a link. The peer gets no further details, because it may not be authenticated. */
export const closeCodes = {
  /** The node has dialled an address that turned out to be its own. */
  itself: 1000,
  /** This node is stopping. */
  goingAway: 1001,
  /**
   * A temporary refusal: the send queue is full, there are too many links, or the peer is blocked or must authenticate
   * again.
   */
  tryLater: 1013,
  /** The peer sent an invalid frame or broke the protocol. */
  badFrame: 4400,
  wrongSecret: 4401,
  wrongCluster: 4402,
  wrongVersion: 4403,
  tooSlow: 4408,
  /** The two nodes already have a link to each other, so this duplicate link is closed. */
  doubled: 4409,
  /** The node is a cluster of one, and the peer wants to be a member. */
  clusterOfOne: 4410,
} as const

/** The log text for a handshake that has failed because the two nodes have different secrets. Both nodes log it. */
export const secretsDiffer = 'the secrets differ: all nodes need the same one (--secret-file)'

/** Says what a cluster of one needs in order to admit members. Both nodes log it. */
export const howToGrow =
  'list the peer addresses of all nodes in its --join, remove --quorum 1 if it has that, and restart it. With --config, SIGHUP is enough. An embedded first node needs quorum: 2'

/** Explanations for the close codes and errors that a dialling node may get from its peer. */
const meanings = new Map<number | string, string>([
  [closeCodes.wrongSecret, secretsDiffer],
  [closeCodes.wrongCluster, 'it belongs to another cluster (--cluster)'],
  [closeCodes.wrongVersion, 'it uses another protocol version'],
  [closeCodes.clusterOfOne, `it is a cluster of one: ${howToGrow}`],
  ['ECONNREFUSED', 'the connection was refused: start that node, or check the address in its --peer-listen'],
  [closeCodes.tryLater, 'it is not accepting more connections'],
  [closeCodes.tooSlow, 'it did not respond in time'],
  ['Unexpected server response: 503', 'too many connections are pending at its peer port'],
  [
    'Unexpected server response: 404',
    'that address is a client port or a web server; --join needs the peer port, usually 7500',
  ],
  ['TLS_MISSING', 'it uses TLS and this node does not: start this node with --tls-cert and --tls-key'],
])

/**
 * Matches the network errors that mean that no server has responded. That includes a connection that closes without
 * sending a byte, which may be a proxy with nothing behind it.
 */
const silence = /^(E(CONN|HOST|NET|PIPE|TIMEDOUT|NOTFOUND|AI_|ADDR)|socket hang up$)/

/** The code that a WebSocket reports if its connection has ended without a close frame (RFC 6455, section 7.4.1). */
const abnormalClosure = 1006

/** True if this close code or error proves that some server has responded at the dialled address. */
export const isResponse = (code: number | string): boolean => {
  if (typeof code === 'string') return !silence.test(code)
  return code !== closeCodes.goingAway && code !== abnormalClosure
}

const otherTls = 'only one of the two nodes uses TLS, or no node is at that address: check --tls-cert and --join'

/** Explains to the operator why dialling a peer has failed with this close code or error, and what to check. */
export const describeCloseCode = (code: number | string): string => {
  const meaning = meanings.get(code)
  if (meaning) return meaning
  if (typeof code === 'number' || !isResponse(code)) return `no link (${code})`
  // An unexpected HTTP status means that the address belongs to a web server rather than a peer port. Status 400 is the
  // exception, because a node with TLS sends it in response to a plain connection.
  if (/^Unexpected server response: (?!400)/.test(code))
    return `that address is a web server; --join needs the peer port of a node, usually 7500 (${code})`
  if (/^(EPROTO|HPE_|Unexpected server|ERR_SSL_(WRONG|PACKET|HTTP))/.test(code)) return `${otherTls} (${code})`
  if (/CERT|SIGNATURE|ISSUER|ALTNAME|SSL/.test(code))
    return `the two nodes do not trust each other's certificates: check --tls-cert and --peer-ca of both (${code})`
  return `no node responds at that address: check --join, and whether that node is unresponsive (${code})`
}

/**
 * A peer's violation of the protocol, with the code for closing its link. Parsers throw it, and `attempt` turns it into
 * a return value.
 */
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
