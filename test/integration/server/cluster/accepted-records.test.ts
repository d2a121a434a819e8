// Whatever a node accepts, every path can carry. A real node decides which requests with fields at and beyond their
// limits are accepted. A simulated cluster then publishes what it has accepted, and each path encodes and decodes what
// that cluster sends and stores. One record that a path refuses would keep every restarted node from joining.

import { deepStrictEqual } from 'node:assert'
import { createSigner } from 'fast-jwt'
import { type Test, test } from 'tap'
import { revocationTenant } from '../../../../src/core/channels/names.js'
import { detachBlock } from '../../../../src/core/log/block.js'
import type { Block, Owned } from '../../../../src/core/log/record.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import type { Subscribe } from '../../../../src/core/step.js'
import { decodeBatch, encodeBatch } from '../../../../src/server/cluster/jetstream/codec.js'
import { decode, encode } from '../../../../src/server/cluster/wire/codec.js'
import { PeerError } from '../../../../src/server/cluster/wire/peer-error.js'
import { limitsFor } from '../../../../src/server/config/limits.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { awaitReady, fileOf, startFrom } from '../../../scenarios/state-file.js'
import { LastValueCluster } from '../../../scenarios/support/last-value-cluster.js'
import { copy } from '../../../simulation/world/copy.js'
import { fuzz, must } from '../../../support/fuzz.js'
import type { ScriptedNode } from '../../../support/scripted-network.js'
import { startNode } from '../../../support/test-nodes.js'
import { nameOf, traceparent } from '../../../unit/server/cluster/long-fields.js'

const jwtSecret = 'k'.repeat(32)
const channelRetention = ['v:*=newest:99999d', 'one:*=1']
const { maxPeerFrameBytes } = limitsFor(resolveOptions({})).peer

/** What a node has passed to its core: the messages of each publish, and the polls that join rooms. */
interface Accepted {
  readonly batches: (readonly Owned<Block>[])[]
  readonly joins: Subscribe[]
}

/** The accepted requests, the cluster that has published them, and every frame that its nodes have sent. */
interface Carried extends Accepted {
  readonly cluster: LastValueCluster
  readonly frames: readonly PeerMessage[]
}

const channelOf = (prng: Prng): string => nameOf(prng, httpDefaults.maxChannelBytes, prng.pick(['', 'v:', 'one:']))

const itemOf = (prng: Prng): object => {
  const shared = (count: number) => Array.from({ length: count }, (_, i) => `one:${i}`.padEnd(256, 'x'))
  const text = (bytes: number) => ({ t: 'x'.repeat(bytes - '{"t":""}'.length) })
  return {
    ...(prng.chance(0.8) ? { channel: channelOf(prng) } : { channels: shared(prng.pick([2, 2, 2, 1000, 1001])) }),
    message: prng.chance(0.04)
      ? text(httpDefaults.maxMessageBytes + prng.pick([0, 1]))
      : prng.pick([{}, { é: '😀' }, text(2048), text(2050)]),
    ...(prng.chance(0.2) && { key: nameOf(prng, httpDefaults.maxKeyBytes) }),
    ...(prng.chance(0.1) && { key: `carillon:${'p'.repeat(64)}:${prng.pick(['0', '9'.repeat(15), '9'.repeat(16)])}` }),
    ...(prng.chance(0.3) && { ttl: prng.pick([1e-9, 0.0015, 86_400, 86_400, 86_401]) }),
    ...(prng.chance(0.3) && { traceparent }),
  }
}

/** Returns the requests of one user: each has the name of a route, and a body. */
const requestsOf = (prng: Prng, user: string): (readonly [string, object])[] => {
  const room = nameOf(prng, httpDefaults.maxChannelBytes, 'presence:')
  const member = { member: user, presence_session: 's'.repeat(prng.pick([1, 64, 64, 65])) }
  const state = { t: 'x'.repeat(httpDefaults.maxInfoBytes - prng.pick([8, 8, 7])) }
  const producer = { producer: `${prng.next()}`.slice(2).padEnd(64, 'p'), sequence: prng.pick([0, 1e14, 1e14 + 1]) }
  const item = itemOf(prng)
  return [
    ['publish', item],
    ['publish', item],
    ['publish', { messages: [itemOf(prng), itemOf(prng)] }],
    [
      'publish',
      { messages: new Array(prng.pick([2, 2, 50])).fill({ channel: channelOf(prng), message: { a: 1 } }), ...producer },
    ],
    ['poll', { channels: [room], ...member, timeout: 0 }],
    ['publish', { channel: room, member: user, state }],
    ['publish', { channel: room, member: user, state }],
    ['publish', { channel: room, member: user, state, state_version: Number.MAX_SAFE_INTEGER }],
    ['publish', { channel: room, ...member, leave: true }],
  ]
}

/** Starts a node, and returns a function that sends it random requests. */
const startAccepting = async (t: Test): Promise<(prng: Prng) => Promise<Accepted>> => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret, channelRetention, publishRate: 0 })
  const step = node.step.bind(node)
  let accepted: Accepted = { batches: [], joins: [] }
  node.step = (input) => {
    if (input.type === 'publish') accepted.batches.push(input.messages.map(detachBlock))
    if (input.type === 'subscribe') accepted.joins.push(input)
    step(input)
  }
  // Other libraries also sign the users that our signer refuses.
  const sign = createSigner({ key: jwtSecret, expiresIn: '1h' })
  const post = async (tenant: string, claims: object, [route, body]: readonly [string, object]): Promise<void> => {
    const token = sign({ tenants: '*', publish: '*', subscribe: '*', ...claims })
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const url = `${node.url}/${encodeURIComponent(tenant)}/bus/${route}`
    const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })
    must(response.status < 500, 'a request has failed', route, await response.text())
  }
  return async (prng) => {
    accepted = { batches: [], joins: [] }
    const revoking: Promise<void>[] = []
    for (let i = 0; i < 16; i++) {
      const tenant = nameOf(prng, httpDefaults.maxChannelBytes)
      const sub = nameOf(prng, prng.pick([httpDefaults.maxMemberBytes, httpDefaults.maxChannelBytes]))
      for (const request of requestsOf(prng, sub)) await post(tenant, { sub, sender: prng.chance(0.5) }, request)
      const user = nameOf(prng, httpDefaults.maxChannelBytes, 'revoked')
      for (const ban of ['forever', undefined]) revoking.push(post(tenant, { admin: true }, ['revoke', { user, ban }]))
    }
    await Promise.all(revoking)
    return accepted
  }
}

/** Publishes through an observer, and then lets a restarted member and a new observer copy the result. */
const carry = (accepted: Accepted): Carried => {
  const cluster = new LastValueCluster('ab', { channelRetention })
  const { net, options } = cluster
  const frames: PeerMessage[] = []
  net.lose = (_from, _to, frame) => frames.push(frame) < 0
  const observe = (name: string, source: string) => {
    const observer = net.observe(name, [cluster.node(source)], options)
    net.until(() => observer.engine.ready)
    return observer
  }
  const observer = observe('o', 'b')
  for (const join of accepted.joins) net.step(observer, { ...join, subscriber: {} })
  net.pass(300)
  const publishers = accepted.batches.map((messages) => observer.publish(messages))
  net.until(() => publishers.every((each) => observer.outcomes.has(each)))
  observe('p', 'a')
  cluster.forget('a', cluster.restart('b', 'a'))
  cluster.restart('a', 'b')
  return { ...accepted, cluster, frames }
}

/** Returns a value without the differences that an encoding may cause: undefined fields, and views of buffers. */
const plain = (value: unknown): unknown => JSON.parse(JSON.stringify(copy(value)))

const overLinks = (frames: readonly PeerMessage[], ...types: PeerMessage['type'][]): void => {
  for (const type of types)
    must(
      frames.some((frame) => frame.type === type),
      'no frame of this type was sent',
      type,
    )
  for (const frame of frames.filter(({ type }) => types.includes(type))) {
    const bytes = encode(frame)
    must(bytes.length <= maxPeerFrameBytes, 'a frame is too large', bytes.length)
    const read = decode(bytes)
    if (read instanceof PeerError) throw read
    deepStrictEqual(plain(read), plain(frame))
  }
}

const overJetStream = (messages: readonly Owned<Block>[]): void => {
  const tenant = messages[0]?.tenant ?? ''
  const batch = { token: 'token', seen: 0, messages }
  if (tenant !== revocationTenant) deepStrictEqual(plain(decodeBatch(encodeBatch(batch), tenant)), plain(batch))
}

/** Restores the file of one member on a new cluster. */
const overStateFile = ({ cluster }: Carried): void => {
  const valuesOf = ({ engine }: ScriptedNode) =>
    [...(engine.durable?.snapshot() ?? [])]
      .flat()
      .map(({ seq: _seq, time: _time, ttlMs, ...value }) => JSON.stringify({ ...value, expires: ttlMs !== undefined }))
      .sort()
  const saver = cluster.node('a')
  const restored = new LastValueCluster('x', { channelRetention })
  restored.net.kill(restored.node('x'))
  const node = startFrom(restored, 'a', fileOf(saver), { quorum: 1 })
  awaitReady(restored)
  must(valuesOf(saver).length > 0, 'there are no last values')
  deepStrictEqual(valuesOf(node), valuesOf(saver))
}

/** Each path throws unless it returns what it was given. */
const paths: Record<string, (carried: Carried) => void> = {
  replication: ({ frames }) => overLinks(frames, 'batch'),
  'catch-up': ({ frames }) => overLinks(frames, 'page'),
  'observers and workers': ({ frames }) => overLinks(frames, 'forward', 'forwarded', 'committed'),
  JetStream: ({ batches }) => batches.forEach(overJetStream),
  'the state file': overStateFile,
}

test('every path carries what a node accepts', async (t) => {
  const accept = await startAccepting(t)
  await fuzz(t, { short: 1, long: 5 }, async (prng) => {
    const carried = carry(await accept(prng))
    const sent = JSON.stringify(carried.frames.filter(({ type }) => type === 'page'))
    for (const sign of ['"original"', '"digest"', '"ackedBelow"', '\\u0000lease', 'ban\\u0000', 'x\\none:', 'sender'])
      must(sent.includes(sign), 'the requests have not produced this kind of record', sign)
    for (const [name, check] of Object.entries(paths)) t.doesNotThrow(() => check(carried), name)
  })
})
