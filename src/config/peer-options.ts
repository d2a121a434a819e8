import { peerDefaults as peer } from '../backend/mesh/limits.js'
import type { Specs } from './option-spec.js'

const [mib, gib] = [2 ** 20, 2 ** 30]

// biome-ignore format: a table with two lines per option
export const peers = {
  maxPeerConnections: { kind: 'count', default: peer.linksMax, min: 1, max: 4096, peer: 'linksMax',
    advanced: true, help: 'Maximum connections to other nodes.' },
  peerResolveInterval: { kind: 'seconds', default: peer.resolveMs / 1000, min: 0.1, max: 3600, peer: 'resolveMs',
    advanced: true, help: 'Interval between DNS lookups of the names in --join.' },
  maxUnauthenticatedPeers: { kind: 'count', default: peer.unauthenticatedMax, min: 1, max: 65_536, peer: 'unauthenticatedMax',
    advanced: true, help: 'Maximum peer connections that have not proven the secret yet.' },
  peerHandshakeTimeout: { kind: 'seconds', default: peer.preauthMs / 1000, min: 0.1, max: 300, peer: 'preauthMs',
    advanced: true, help: 'Time limit for a peer to prove the secret.' },
  peerSilenceTimeout: { kind: 'seconds', default: peer.silentMs / 1000, min: 0.1, max: 300, peer: 'silentMs',
    advanced: true, help: 'Replaces a connection to another node that is silent for this long.' },
  peerRedialInterval: { kind: 'seconds', default: peer.dialMaxMs / 1000, min: 0.2, max: 300, peer: 'dialMaxMs',
    advanced: true, help: 'Longest pause between attempts to reach another node.' },
  maxPeerAddresses: { kind: 'count', default: peer.addressesMax, min: 1, max: 65_536, peer: 'addressesMax',
    advanced: true, help: 'Maximum addresses of other nodes to dial.' },
  maxPeerFrameBytes: { kind: 'bytes', default: peer.frameBytes, min: mib, max: 256 * mib, peer: 'frameBytes',
    advanced: true, help: 'Maximum bytes of one frame between nodes; at least --max-message-bytes and 1 MiB.' },
  maxPeerQueueBytes: { kind: 'bytes', default: peer.queueBytes, min: mib, max: 16 * gib, peer: 'queueBytes',
    advanced: true, help: 'Maximum bytes queued for one other node before it is disconnected as too slow.' },
} as const satisfies Specs
