// Decides whether a node opens its peer port. Whoever links to that port reads and publishes everything, so a node that
// authenticates its clients opens it only if it also authenticates its peers.
import { refuseOption } from '../../shared/errors.js'
import type { Options } from './options.js'

export const authenticatesPeers = ({ secret, secretFile, peerCa }: Options): boolean =>
  secret !== '' || secretFile !== '' || peerCa !== ''

export const secretAdvice = 'create one with "openssl rand -base64 32 > secret" and give each node --secret-file secret'

/**
 * True if the node has no port for other nodes, because that port would bypass the authentication of clients.
 * `hasSessions` is true for an embedded node with `authenticate`.
 */
export const withholdsPeerPort = (options: Options, hasSessions = false): boolean =>
  (options.auth !== 'none' || hasSessions) && options.jetstream === '' && !authenticatesPeers(options)

/** Throws NodeError `bad_option` if a node that withholds its peer port is meant to have peers. */
export const refusePeers = ({ join, observe, quorum }: Options): void => {
  const hasPeers = join.length > 0 || observe.length > 0 || quorum > 1
  if (hasPeers)
    refuseOption(
      `nodes that authenticate clients need a cluster secret, or any local process could join them: ${secretAdvice}`,
    )
}
