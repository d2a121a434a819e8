// Bad input on every port of a cluster, while a well-behaved publisher and subscriber use it.
import { connect } from 'node:net'
import { pack } from 'msgpackr'
import { type Test, test } from 'tap'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import { coreDefaults } from '../../../../src/core/options.js'
import type { PeerHandshake } from '../../../../src/server/cluster/mesh/handshake.js'
import { closeCodes } from '../../../../src/server/cluster/wire/peer-error.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { ask } from '../../../support/request.js'
import { agreed, poll, publish, secret, startNode, startNodes, statusOf } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { idOf } from '../../../unit/server/cluster/mesh/support.js'
import { handshakeOf } from '../cluster/mesh/raw.js'
import { authenticatedFrames, frames, greetings, http, peerHttp } from './bad-input.js'
import * as assault from './raw-requests.js'

const attackPorts = async (t: Test, node: NodeRuntime, impatient: NodeRuntime): Promise<void> => {
  const { client, peer } = assault.portsOf(node)
  const check = async (what: string, got: Promise<number | string>, expected: number): Promise<void> => {
    t.equal(await got, expected, `${node.name}: ${what}`)
  }
  await Promise.all([
    ...http.map(([name, bytes, status]) =>
      check(name, assault.statusOf(status === 408 ? assault.portsOf(impatient).client : client, bytes), status),
    ),
    ...peerHttp.map(([name, bytes, status]) => check(`peer port: ${name}`, assault.statusOf(peer, bytes), status)),
  ])
  await Promise.all([
    ...frames.map(([name, hex, code]) => check(`frames: ${name}`, assault.closeCodeOf(peer, hex), code)),
    ...greetings.map(([name, frame, code]) => check(`unauthenticated: ${name}`, assault.refusalOf(node, frame), code)),
  ])
}

const proofOf = (handshake: PeerHandshake, theirs: Buffer): Uint8Array => {
  handshake.readHello(theirs)
  return handshake.createProof()
}

const forge = async (t: Test, node: NodeRuntime, first: number): Promise<void> => {
  const before = handshakeOf(idOf(first))
  const other = handshakeOf(idOf(first), [Buffer.from('another secret altogether')])
  const { wrongSecret, badFrame } = closeCodes
  const forgeries: readonly (readonly [name: string, make: (theirs: Buffer) => Uint8Array, code: number])[] = [
    ['forged', () => pack([Buffer.alloc(32)]), wrongSecret],
    ['empty', () => pack([Buffer.alloc(0)]), wrongSecret],
    ['reflected', (theirs) => theirs, badFrame],
    ['of another secret', (theirs) => proofOf(other, theirs), wrongSecret],
    ['of another handshake', (theirs) => proofOf(before, theirs), wrongSecret],
  ]
  for (const [name, make, code] of forgeries) {
    t.equal(await assault.closeCodeForProof(node, idOf(first), make), code, `${node.name}: proof ${name}`)
  }
  for (const [i, [name, frame, code]] of authenticatedFrames.entries()) {
    t.equal(
      await assault.closeCodeAfterHandshake(node, idOf(first + i), frame),
      code,
      `${node.name}: authenticated: ${name}`,
    )
  }
}

/** A client that publishes without a pause and one that reads. Both change the node after each request. */
class Pair {
  published = 0
  readonly read: number[] = []
  gaps = 0
  #stopped = false
  #hasPublishedAll = false

  constructor(
    readonly nodes: readonly NodeRuntime[],
    public cursor: string,
  ) {}

  #node(n: number): NodeRuntime {
    return this.nodes[n % this.nodes.length] as NodeRuntime
  }

  async publish(): Promise<void> {
    for (; !this.#stopped; this.published++) {
      await publish(this.#node(this.published), 'good', { n: this.published })
    }
    this.#hasPublishedAll = true
  }

  async subscribe(): Promise<void> {
    for (let hop = 0; !this.#hasPublishedAll || this.read.length < this.published; hop++) {
      const batch = await poll(this.#node(hop), { channels: ['good'], cursor: this.cursor, timeout: 1 })
      for (const { message } of batch.messages) this.read.push(Number(message.n))
      if (batch.gap) this.gaps++
      this.cursor = batch.cursor
    }
  }

  stop(): void {
    this.#stopped = true
  }
}

const held = [
  'subscribers',
  'channels',
  'keys',
  'publishing',
  'unacknowledged_bytes',
  'queued_bytes',
  'staged_bytes',
] as const

/** What a node reports to hold for clients, without the share of the good clients. */
const heldBy = (node: NodeRuntime): object => {
  const { gauges, members, view } = node.status()
  const names = members.map(({ name, state }) => `${name} ${state}`)
  return { ...Object.fromEntries(held.map((name) => [name, gauges[name]])), members: names, view: view.id }
}

const attackCursors = async (t: Test, node: NodeRuntime): Promise<void> => {
  // The cursor is fixed, because one in 16 million changes to a random cursor keeps its checksum.
  const cursor = formatPosition({ time: 1, origins: [1, 2, 3].map(idOf), seqs: [5, 70, 9000] })
  const status = async (bad: string): Promise<number> =>
    (await ask(node.url, 'POST', '/main/bus/poll', { channels: ['good'], cursor: bad, timeout: 0 })).status
  for (let i = 0; i < cursor.length; i++) {
    t.equal(await status(cursor.slice(0, i)), 400, `${node.name}: a cursor cut at ${i}`)
    const flipped = cursor.slice(0, i) + (cursor[i] === 'x' ? 'y' : 'x') + cursor.slice(i + 1)
    t.equal(await status(flipped), 400, `${node.name}: a cursor changed at ${i}`)
  }
  t.match(await poll(node, { channels: ['good'], cursor, timeout: 0 }), { gap: true }, 'of another cluster')
  const many = Array.from({ length: coreDefaults.maxCursorOrigins + 1 }, (_, i) => idOf(i))
  t.equal(await status(formatPosition({ time: 1, origins: many, seqs: many.map(() => 1) })), 400, 'too many origins')
}

/** Polls whose client disconnects. */
const abandonPolls = async (node: NodeRuntime): Promise<void> => {
  const { client } = assault.portsOf(node)
  const body = '{"channels":["nobody publishes here"]}'
  const sockets = Array.from({ length: 30 }, () => connect(client, '127.0.0.1'))
  for (const socket of sockets) socket.on('error', () => {}).write(assault.post('/main/bus/poll', body))
  await until('they wait', async () => Number((await statusOf(node)).gauges.subscribers) >= sockets.length)
  for (const socket of sockets) socket.resetAndDestroy()
}

test('bad input on any port does not disturb good clients', async (t) => {
  const options = { cluster: 'test', retentionCount: 100_000 }
  const nodes = await startNodes(t, 3, options)
  // Only the requests that must time out go to this member, because its timeouts could also cut off any other.
  const limits = { http: { headerTimeoutMs: 100, bodyTimeoutMs: 100, checkMs: 50 } }
  const impatient = await startNode(t, { ...options, secret, limits, join: nodes.map(({ address }) => address) })
  const members = [...nodes, impatient]
  await agreed(members)
  const run = async (cursor: string, meanwhile: (pair: Pair) => Promise<unknown>): Promise<Pair> => {
    const pair = new Pair(nodes, cursor)
    await Promise.all([pair.publish(), pair.subscribe(), meanwhile(pair).finally(() => pair.stop())])
    return pair
  }
  const { cursor } = await run('earliest', (pair) => until('it has begun', () => pair.read.length > 10))
  const before = members.map(heldBy)

  const pair = await run(cursor, async (running) => {
    await Promise.all(nodes.map((node) => attackPorts(t, node, impatient)))
    await Promise.all(nodes.map((node, i) => forge(t, node, 100 * (i + 1))))
    await Promise.all(nodes.map((node) => attackCursors(t, node)))
    await Promise.all(nodes.map(abandonPolls))
    await until('enough messages are published', () => running.published > 50)
  })
  t.strictSame(
    pair.read,
    Array.from({ length: pair.published }, (_, n) => n),
    `all ${pair.published}, in their order`,
  )
  t.equal(pair.gaps, 0)
  const isAsBefore = (): boolean => JSON.stringify(members.map(heldBy)) === JSON.stringify(before)
  // The assertion below shows the difference.
  await until('all is released', isAsBefore).catch(() => {})
  t.strictSame(members.map(heldBy), before, 'nothing is retained, and the view has not changed')
})
