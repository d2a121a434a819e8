// Compares a sample of every frame with its recorded bytes, so that no frame changes without a new protocol number.
import { test } from 'tap'
import type { Floor, LinkMessage } from '../../../../../src/core/peer-messages.js'
import { PeerHandshake } from '../../../../../src/server/cluster/mesh/handshake.js'
import { decode, encode } from '../../../../../src/server/cluster/wire/codec.js'
import { protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { readText } from '../../../../support/paths.js'
import { readSample } from '../../../../support/recorded.js'
import { idOf } from '../mesh/support.js'
import { toPlain } from './messages.js'

const [a, b] = [idOf(1), idOf(2)]
const id = { ballot: 7, proposer: a }
const view = { ballot: 6, proposer: b }
const have = [[a, 3] as const]
const member = { id: a, name: 'one', address: 'one:7500', url: 'http://one' }
const plain = { tenant: 'main', channel: 'news', head: '', tail: '"n":1}' }
const attributes = ',"traceparent":"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"'
const keyed = {
  ...plain,
  head: '"a":1,',
  dedupKey: { user: 'alice', key: 'k', digest: 7, keyCheckedUpTo: 90, windowMs: 5000 },
  attributes,
}
const records = [
  { ...keyed, seq: 4, time: 100, batchRemaining: 1 },
  {
    ...plain,
    dedupKey: { user: '', key: 'p', ackedBelow: 2, keyCheckedUpTo: 90, windowMs: 5000 },
    number: 3,
    seq: 5,
    time: 101,
    since: 1,
    preceding: 2,
  },
  { ...plain, seq: 6, time: 110, publisher: 'alice', columns: { channels: ['news', 'sport'], lengths: [2, 4] } },
  { ...plain, seq: 8, time: 120, lastValue: { untilMs: 9, original: { seq: 1, time: 2, origin: { id: b } } } },
]
const deadEnds = [{ id: b, seq: 2, after: have }]
const retired = [{ id: b, seq: 2, after: have, lastTime: 7, time: 9 }]
const memberHeartbeat = { member: a, counter: 9 }
const roster = { history: a, view, nodes: [{ id: b, name: 'two', isNew: true, isGone: false }], hasLoss: true }
const rates = { published_per_second: 5, delivered_per_second: 6, catch_up: 'far' }
const load = { subscribers: 2, polls: 1, capacity: 5, processes: 3, weight: 1 }
const info = { version: '1.2.3', uptime_seconds: 9, ...load, ...rates, settings: { maxObserverLag: 7 }, removed: [b] }
const observers = [{ id: b, name: 'two', url: 'http://two', ready: true, info }]
const forwardId = { observer: b, number: 8 }

const samples: { readonly [Type in LinkMessage['type']]: Omit<Extract<LinkMessage, { type: Type }>, 'type'> } = {
  heartbeat: {
    states: [
      {
        ...member,
        counter: 1,
        ready: true,
        leaving: false,
        history: b,
        hasQuorum: true,
        view,
        members: [a, b],
        receivesFrom: [b],
        isLagging: false,
        lacksRooms: false,
        minimum: 2,
        blamed: [b],
        isRestoring: true,
        currentWith: [b],
        roster,
        info,
        observers,
        clocks: { wallMs: 10, clusterMs: 11 },
      },
    ],
  },
  batch: { view, ackVector: [5, 2], first: 4, records },
  propose: { id, members: [a, b], history: b },
  nack: { id, ballot: 8 },
  state: {
    id,
    view,
    committedIn: { ballot: 5, proposer: a },
    highestSeq: 8,
    have,
    committed: [2],
    time: 101,
    expired: [[b, 1]],
    retired,
    horizon: 4,
    lossHorizon: 3,
    forgotten: [[b, 2]],
    roster,
  },
  sync: {
    id,
    members: [a, b],
    logs: [{ id: a, to: 3, holder: a, decided: 2, decider: b }],
    committedIn: view,
    starts: [[a, 8]],
    time: 101,
    forget: [[b, 1]],
    horizon: 4,
    lossHorizon: 3,
    returned: [[b, 2]],
    ends: deadEnds,
    retired,
    roster,
  },
  synced: { id },
  install: { id },
  fetch: { transfer: 2, acked: 0, purpose: 'sync', view: id, have, until: [[a, 6]] },
  page: {
    history: b,
    committedIn: view,
    transfer: 2,
    number: 9,
    previous: 7,
    remaining: 30,
    retired,
    isComplete: false,
    parts: [
      {
        origin: a,
        since: 0,
        after: 1,
        to: 7,
        time: 103,
        lost: 2,
        floors: [
          { kind: 'channel', tenant: 'main', channel: 'news', seq: 4 },
          { kind: 'channel', tenant: 'main', channel: 'sport', seq: 3, id: '1.2' },
        ],
        records: [
          { ...plain, seq: 5, time: 101, ageMs: 20, position: { time: 101, origins: [a, b], seqs: [5, 2] } },
          { ...plain, seq: 6, time: 102, ageMs: 19, position: [[a, b], 6, 2], ttlMs: 500 },
        ],
      },
    ],
  },
  leave: { accepted: id },
  relay: { from: a, to: b, message: { type: 'install', id } },
  unfollow: {},
  following: {
    transfer: 1,
    memberHeartbeat,
    committed: have,
    lost: [2],
    time: 101,
    forgotten: [[b, 2]],
    horizon: 4,
    lossHorizon: 3,
    deadEnds,
    retired,
    clockMs: 11,
    members: [member],
    behindMs: 7,
  },
  ping: { sentMs: 9 },
  pong: { sentMs: 9, behindMs: 7, isFollowed: true, rank: 5, have: [] },
  committed: { memberHeartbeat, before: have, runs: [{ origin: a, first: 4, records }] },
  unfollowed: { ready: true },
  forward: { ...forwardId, ageMs: 3, minReplicas: 2, messages: [keyed], more: false },
  forwarded: {
    ...forwardId,
    outcome: { ok: false, code: 'overloaded', reason: 'full', unknown: true, limit: 'memory' },
  },
  observers: { observers },
  directory: { observers },
  survey: { asker: member.id, number: 3, isReply: true, text: '{}' },
  ephemeral: {
    messages: [
      {
        tenant: 'main',
        channel: 'news',
        tail: '"n":"\xc3\xa9"}',
        attributes,
        principal: 'ann',
        producer: 'p-1',
        origin: 'node_A',
        sequence: 2,
        serial: 3,
        ttlMs: 500,
        ageMs: 7,
      },
    ],
  },
}

const messages = Object.entries(samples).map(([type, fields]) => ({ type, ...fields }) as LinkMessage)

const fileOf = (protocol: number): string => `test/unit/server/cluster/wire/frames/protocol-${protocol}.txt`

/** Each line of a sample has the name of a frame and its bytes in hex. */
const formatSample = (frames: ReadonlyMap<string, Uint8Array>): string =>
  [...frames].map(([name, bytes]) => `${name} ${Buffer.from(bytes).toString('hex')}\n`).join('')

const parseSample = (text: string): Record<string, string> => {
  const lines = text.trim().split('\n')
  return Object.fromEntries(lines.map((line) => line.split(' ')))
}

test('frames have the bytes that their protocol has recorded', async (t) => {
  const self = { ...member, cluster: 'test', nonce: Buffer.alloc(32, 1), observes: false }
  const handshake = new PeerHandshake({ role: 'dial', self, secrets: [Buffer.alloc(32, 2)], protocol: protocols.max })
  const frames = new Map([
    ['hello', handshake.hello],
    ['proof', handshake.createProof()],
  ])
  for (const message of messages) frames.set(message.type, encode(message))
  const recorded = parseSample(await readSample(fileOf(protocols.max), () => formatSample(frames)))
  t.strictSame([...frames.keys()].sort(), Object.keys(recorded).sort(), 'no frame was added or removed')
  for (const [name, bytes] of frames)
    t.equal(Buffer.from(bytes).toString('hex'), recorded[name], `${name}: see "Recorded files" in CONTRIBUTING.md`)
  for (const message of messages)
    t.strictSame(toPlain(decode(Buffer.from(recorded[message.type] ?? '', 'hex'))), toPlain(message))
})

test('the frames of every supported protocol can be read', (t) => {
  for (let protocol = protocols.min; protocol <= protocols.max; protocol++) {
    const { hello: _hello, proof: _proof, ...frames } = parseSample(readText(fileOf(protocol)))
    for (const [type, hex] of Object.entries(frames)) t.match(decode(Buffer.from(hex, 'hex')), { type })
  }
  t.end()
})

test('the floors of many channels keep the layout of a channel, with a tag in place of its tenant', (t) => {
  const encodeFloor = (floor: Floor): Uint8Array => {
    const part = { origin: a, since: 0, after: 0, to: 4, time: 1, lost: 0, floors: [floor], records: [] }
    return encode({
      type: 'page',
      history: a,
      committedIn: view,
      retired: [],
      transfer: 1,
      number: 1,
      previous: 0,
      remaining: 0,
      isComplete: true,
      parts: [part],
    })
  }
  const row = (tenant: string, channel: string) => encodeFloor({ kind: 'channel', tenant, channel, seq: 4 })
  t.strictSame(encodeFloor({ kind: 'expired', fingerprint: '17', seq: 4 }), row('\u0004', '17'))
  t.strictSame(encodeFloor({ kind: 'prefix', prefix: 'main', seq: 4 }), row('\u0005', '^main'))
  t.end()
})
