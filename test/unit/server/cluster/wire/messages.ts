import type { Arbitrary } from 'fast-check'
import { createNodeId, type NodeId } from '../../../../../src/core/log/node-id.js'
import {
  ByteSlice,
  type DedupKey,
  type LogEnd,
  type Position,
  type PositionSource,
  type StampedBlock,
  sharePosition,
} from '../../../../../src/core/log/record.js'
import type { Direct, Floor, MemberState, PeerMessage, ViewId } from '../../../../../src/core/peer-messages.js'
import { fc } from '../../../../support/seed.js'

import { observerMessages } from './observer-messages.js'

/** Any message that a node may send. */
const count = fc.oneof(fc.maxSafeNat(), fc.nat(200), fc.nat(70_000))
const small = fc.nat(2 ** 40)
const id: Arbitrary<NodeId> = fc
  .tuple(fc.nat(2 ** 31 - 1), fc.nat(999))
  .map(([ms, chance]) => createNodeId(ms * 1000, () => chance / 1000))
const ids = fc.array(id, { maxLength: 6 })
const ascending = fc.uniqueArray(id, { maxLength: 6 }).map((list) => list.toSorted())
const viewId: Arbitrary<ViewId> = fc.record({ ballot: count, proposer: id })
const reach: Arbitrary<LogEnd> = fc.tuple(id, count)
const reaches = fc.array(reach, { maxLength: 6 })
const text = fc.oneof(
  fc.string({ unit: 'binary', maxLength: 60 }),
  fc.constantFrom('__proto__', '\ufeffmark', 'ünïcode'),
)
const name = fc.oneof(
  text.filter((some) => some !== ''),
  fc.constantFrom('main', 'user:1', 'x'.repeat(256), `\ufeff${'é'.repeat(126)}`),
)

const roster = fc.record({
  history: id,
  view: viewId,
  nodes: fc.array(fc.record({ id, name: text, isNew: fc.boolean(), isGone: fc.boolean() }), { maxLength: 3 }),
  hasLoss: fc.boolean(),
})

const info = fc.record({
  version: fc.string({ maxLength: 20 }),
  uptime_seconds: count,
  subscribers: count,
  polls: count,
  capacity: count,
  processes: count,
  weight: count,
  published_per_second: count,
  delivered_per_second: count,
  catch_up: fc.string({ maxLength: 20 }),
  settings: fc.dictionary(fc.string({ maxLength: 16 }), small, { maxKeys: 16, noNullPrototype: true }),
  removed: ids,
})

const observers = fc.array(fc.record({ id, name: text, url: text, ready: fc.boolean(), info }), { maxLength: 3 })

const state: Arbitrary<MemberState> = fc.record({
  id,
  name: text,
  address: text,
  url: text,
  counter: count,
  ready: fc.boolean(),
  leaving: fc.boolean(),
  history: id,
  hasQuorum: fc.boolean(),
  view: viewId,
  members: ids,
  receivesFrom: ids,
  isLagging: fc.boolean(),
  lacksRooms: fc.boolean(),
  minimum: count,
  blamed: ids,
  isRestoring: fc.boolean(),
  currentWith: ids,
  roster,
  info,
  observers,
  clocks: fc.record({ wallMs: small, clusterMs: small }),
})

/** One character for each byte. */
const content = fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes).toString('latin1'))

const message = fc.record(
  {
    tenant: name,
    channel: name,
    head: content,
    tail: content,
    attributes: content,
    ttlMs: fc.nat(86_400_000),
    batchRemaining: fc.nat(999),
  },
  { requiredKeys: ['tenant', 'channel', 'head', 'tail'] },
)

/** A record has no claim, a key, a new producer, or the claim of the record before. */
const dedupKey = fc.record(
  { user: text, key: name, digest: fc.nat(2 ** 31 - 1), ackedBelow: small, keyCheckedUpTo: small, windowMs: small },
  { requiredKeys: ['user', 'key'] },
)
const withDedupKey = fc.oneof(fc.constantFrom('none' as const, 'same' as const), dedupKey)

/** The channels and payloads of a block of several messages, or none. */
const further = fc.array(fc.tuple(name, content.filter(Boolean)), { maxLength: 3 })

/** Blocks with rising times and numbers without a hole. */
const records = (first: number): Arbitrary<StampedBlock[]> =>
  fc
    .array(fc.tuple(message, fc.integer({ min: 1, max: 2 ** 40 }), withDedupKey, fc.nat(2), further), { maxLength: 8 })
    .map((list) => {
      let time = 0
      let number = 0
      let seq = first
      let dedupKey: DedupKey | undefined
      return list.map(([some, step, withDedupKey, distance, further]) => {
        time += step
        number += distance
        if (withDedupKey !== 'same') dedupKey = withDedupKey === 'none' ? undefined : withDedupKey
        const numbering = dedupKey && dedupKey.digest === undefined && { number, ...(distance === 2 && { since: 1 }) }
        const record = { ...some, seq: seq++, time, ...(dedupKey && { dedupKey }), ...numbering }
        const [[channel] = [], ...rest] = further
        if (!channel || rest.length === 0 || dedupKey?.digest !== undefined || distance === 2) return record
        seq += rest.length
        time += rest.length
        number += rest.length
        const columns = { channels: further.map(([name]) => name), lengths: further.map(([, { length }]) => length) }
        return { ...record, channel, head: '', tail: further.map(([, tail]) => tail).join(''), columns }
      })
    })

const position: Arbitrary<Position> = fc
  .tuple(count, ascending, fc.array(count, { minLength: 6, maxLength: 6 }))
  .map(([time, origins, seqs]) => ({ time, origins, seqs: seqs.slice(0, origins.length) }))

const run = position.map(({ origins, seqs }) => sharePosition(origins, seqs))

const replicas = (after: number): Arbitrary<StampedBlock[]> =>
  fc
    .tuple(
      records(0),
      fc.array(fc.tuple(fc.nat(5), small, fc.option(fc.oneof(position, run, fc.constant('same' as const)))), {
        minLength: 8,
        maxLength: 8,
      }),
    )
    .map(([list, more]) => {
      let seq = after
      let at: PositionSource | null | undefined
      return list.map((record, i) => {
        const [holes = 0, ageMs = 0, drawn] = more[i] ?? []
        if (drawn !== 'same') at = drawn
        seq += holes
        return { ...record, seq: seq + 1 + record.seq, ageMs, ...(at && { position: at }) }
      })
    })

const floor: Arbitrary<Floor> = fc.oneof(
  fc.record({
    kind: fc.constant('channel' as const),
    tenant: name.filter((some) => some >= ' '),
    channel: name,
    seq: count,
  }),
  fc.record({ kind: fc.constant('prefix' as const), prefix: fc.constantFrom('', 'main\0a'), seq: count }),
  fc.record({ kind: fc.constant('expired' as const), fingerprint: name, seq: count }),
)

const part = small.chain((after) =>
  fc.record({
    origin: id,
    since: count,
    after: fc.constant(after),
    to: fc.constant(after + 1000),
    time: fc.constant(2 ** 50),
    lost: count,
    floors: fc.array(floor, { maxLength: 3 }),
    records: replicas(after),
  }),
)

const direct: readonly Arbitrary<Direct>[] = [
  fc.record({ type: fc.constant('heartbeat'), states: fc.array(state, { maxLength: 4 }) }),
  small.chain((first) =>
    fc.record({
      type: fc.constant('batch'),
      view: viewId,
      ackVector: fc.array(count, { maxLength: 5 }),
      first: fc.constant(first),
      records: records(first),
    }),
  ),
  fc.record({ type: fc.constant('propose'), id: viewId, members: ascending, history: id }),
  fc.record({ type: fc.constant('nack'), id: viewId, ballot: count }),
  reaches.chain((have) =>
    fc.record({
      type: fc.constant('state'),
      id: viewId,
      view: viewId,
      committedIn: viewId,
      highestSeq: count,
      have: fc.constant(have),
      committed: fc.constant(have.map(([, seq]) => seq)),
      time: count,
      expired: reaches,
      retired: fc.array(fc.record({ id, seq: count, after: reaches, lastTime: count, time: count }), { maxLength: 3 }),
      horizon: count,
      lossHorizon: count,
      forgotten: reaches,
      roster,
    }),
  ),
  fc.record({
    type: fc.constant('sync'),
    id: viewId,
    members: ids,
    logs: fc.array(fc.record({ id, to: count, holder: id, decided: count, decider: id }), { maxLength: 6 }),
    committedIn: viewId,
    starts: reaches,
    time: count,
    forget: reaches,
    horizon: count,
    lossHorizon: count,
    returned: reaches,
    roster,
    retired: fc.array(fc.record({ id, seq: count, after: reaches, lastTime: count, time: count }), { maxLength: 3 }),
    ends: fc.array(fc.record({ id, seq: count, after: reaches }), { maxLength: 3 }),
  }),
  fc.record({ type: fc.constant('synced'), id: viewId }),
  fc.record({ type: fc.constant('install'), id: viewId }),
  fc.record({
    type: fc.constant('fetch'),
    transfer: count,
    acked: count,
    purpose: fc.constantFrom('join', 'sync', 'follow'),
    view: fc.option(viewId, { nil: undefined }),
    have: reaches,
    until: reaches,
  }),
  fc.record({
    type: fc.constant('page'),
    history: id,
    committedIn: viewId,
    transfer: count,
    number: count,
    previous: count,
    remaining: count,
    isComplete: fc.boolean(),
    parts: fc.array(part, { maxLength: 3 }),
    retired: fc.array(fc.record({ id, seq: count, after: reaches, lastTime: count, time: count }), { maxLength: 3 }),
  }),
  fc.record({ type: fc.constant('leave'), accepted: viewId }),
  fc.record({
    type: fc.constant('ephemeral'),
    messages: fc.array(
      fc.record({
        tenant: fc.constant('main'),
        channel: fc.constantFrom('a', 'a\nb', 'é'),
        tail: fc.uint8Array({ maxLength: 200 }).map((bytes) => Buffer.from(bytes).toString('latin1')),
        attributes: fc.constantFrom('', ',"sender":"\xc3\xa9"'),
        principal: fc.constantFrom('', 'ann'),
        producer: fc.stringMatching(/^[\w-]{1,26}$/),
        origin: fc.stringMatching(/^[\w-]{6}$/),
        sequence: count,
        serial: count,
        ttlMs: count,
        ageMs: count,
      }),
      { maxLength: 3 },
    ),
  }),
]

export const anyDirect: Arbitrary<Direct> = fc.oneof(...direct)

export const anyMessage: Arbitrary<PeerMessage> = fc.oneof(
  anyDirect,
  fc.record({ type: fc.constant('relay'), from: id, to: id, message: anyDirect }),
  observerMessages({ observers, id, count, text, ends: reaches, message, records }),
)

/** The same tree with bytes and pieces as text, so that a decoded frame can be compared with its original. */
export const toPlain = (value: unknown): unknown => {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex')
  if (value instanceof ByteSlice) return value.toString()
  if (Array.isArray(value)) return value.map(toPlain)
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, part]) => (part === undefined ? [] : [[key, toPlain(part)]])),
  )
}
