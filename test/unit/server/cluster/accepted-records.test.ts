// The size limit of a frame between nodes is large enough for whatever a node accepts.
import { test } from 'tap'
import { encode } from '../../../../src/server/cluster/wire/codec.js'
import { limitsFor } from '../../../../src/server/config/limits.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { nodeId } from '../../../support/single-node.js'
import { nameOf, traceparent } from './long-fields.js'

test('a frame holds the largest message after many short messages with the longest names', (t) => {
  const maxMessageBytes = 16 * 2 ** 20
  const prng = new Prng('names')
  const attributes = `,"traceparent":"${traceparent}","sender":${JSON.stringify('"'.repeat(256))}`
  const records = Array.from({ length: 2600 }, (_, i) => {
    const [tenant, publisher] = [nameOf(prng, 255, `${i}`), nameOf(prng, 255, `${i}`)]
    const tail = i === 2599 ? 'x'.repeat(maxMessageBytes) : '}'
    return { tenant, publisher, channel: 'a', head: '', tail, attributes, seq: i + 1, time: i + 1 }
  })
  const origin = nodeId(1)
  const part = { origin, since: 0, after: 0, to: 2600, time: 2600, lost: 0, floors: [], records }
  const page = {
    type: 'page',
    history: origin,
    committedIn: { ballot: 1, proposer: origin },
    retired: [],
    transfer: 1,
    number: 1,
    previous: 0,
    remaining: 0,
    isComplete: true,
    parts: [part],
  } as const
  const { peer } = limitsFor(resolveOptions({ maxMessageBytes, maxBatchBytes: maxMessageBytes }))
  t.ok(encode(page).length <= peer.maxPeerFrameBytes)
  t.end()
})
