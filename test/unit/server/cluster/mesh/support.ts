// Ids, a secret and a message for tests of the links between nodes.
import { createNodeId, type NodeId } from '../../../../../src/core/log/node-id.js'
import type { PeerMessage } from '../../../../../src/core/peer-messages.js'

export const secret = Buffer.from('a secret of the tests')

/** Ids that sort like their numbers. */
export const idOf = (number: number): NodeId => createNodeId(1_700_000_000_000 + number, () => 0.5)

export const heartbeat: PeerMessage = { type: 'heartbeat', states: [] }
