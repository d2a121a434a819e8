// Encodes and decodes the messages of `core/peer-messages.ts` as frames.
//
// A frame is a MessagePack array: a numeric tag for the message's type, followed by its fields in the order of the
// tables below. Only `batch` and `ephemeral`, which every publish causes on every link, have a binary layout instead:
// see `encodeBatch` and `ephemeral.ts`.
// `Links` calls `encode` and `Link` calls `decode`. Decoding validates the type and size of every field and never
// throws, so the core only has to check what depends on the state of the cluster.
import { Packr, Unpackr } from 'msgpackr'
import { lastSeqOf, lastTimeOf } from '../../../core/log/block.js'
import type { Retirement } from '../../../core/log/record.js'
import {
  type ClockTimes,
  type CommittedRun,
  type DeadEnd,
  type Direct,
  type Fetch,
  type Floor,
  isOfObserver,
  type KnownMember,
  type LinkMessage,
  type MemberHeartbeat,
  type MemberState,
  type NodeInfo,
  type ObserverState,
  type PagePart,
  type RecordBatch,
  type Roster,
  type RosterNode,
  type TargetLog,
  type ViewId,
} from '../../../core/peer-messages.js'
import type { Outcome } from '../../../core/step.js'
import { type Code, type MessageError, refusalCodes, refusalLimits } from '../../../shared/errors.js'
import { BinaryReader, BinaryWriter } from './binary.js'
import { encodeEphemeral, ephemeralTag, readEphemeral } from './ephemeral.js'
import {
  array,
  ascends,
  clock,
  count,
  type Field,
  type FieldCodecs,
  flag,
  list,
  logEnds,
  maxOrigins,
  nodeId,
  oneOf,
  optional,
  record,
  struct,
  text,
  where,
  wholeMs,
} from './fields.js'
import { badFrame, PeerError } from './peer-error.js'
import {
  channelName,
  messageList,
  packRecords,
  parseBlock,
  parseConsecutive,
  parseRecords,
  readConsecutive,
  tenantName,
} from './records.js'
import { scan } from './scan.js'

/** The maximum lengths of the lists in a message, which bound the memory that a peer can make this node allocate. */
const maxNodes = 4096
const maxFloors = 65_536
const maxRuns = 65_536
const maxMessages = 65_536
const maxSettings = 64
const maxIdBytes = 6144

/** The messages that are sent as MessagePack. */
type PackedMessage = Exclude<LinkMessage, { readonly type: 'batch' | 'ephemeral' }>

const isPacked = (message: LinkMessage): message is PackedMessage =>
  message.type !== 'batch' && message.type !== 'ephemeral'

const memberHeartbeat = struct<MemberHeartbeat>({ member: nodeId, counter: count })
const deadEnd = { id: nodeId, seq: count, after: logEnds }
const deadEnds = list(struct<DeadEnd>(deadEnd), maxOrigins)
const retired = list(struct<Retirement>({ ...deadEnd, lastTime: count, time: count }), maxOrigins)
const knownMember = { id: nodeId, name: text(512), address: text(512), url: text(2048) }
const member = struct<KnownMember>(knownMember)

export const nodeInfo = struct<NodeInfo>({
  version: text(64),
  uptime_seconds: count,
  subscribers: count,
  polls: count,
  capacity: count,
  processes: count,
  weight: count,
  published_per_second: count,
  delivered_per_second: count,
  catch_up: text(256),
  settings: record(text(64), count, maxSettings),
  removed: list(nodeId, maxNodes),
})

const observers = list(
  struct<ObserverState>({ id: nodeId, name: text(512), url: text(2048), ready: flag, info: nodeInfo }),
  maxNodes,
)

const viewId = struct<ViewId>({ ballot: count, proposer: nodeId })
const rosterNodes = list(struct<RosterNode>({ id: nodeId, name: text(512), isNew: flag, isGone: flag }), maxNodes)
const roster = struct<Roster>({ history: nodeId, view: viewId, nodes: rosterNodes, hasLoss: flag })

/** A run of committed records. It is encoded as its origin, its first sequence number, and the records. */
const run: Field<CommittedRun> = {
  pack: ({ origin, first, records }) => [origin, first, packRecords(records, first - 1)],
  parse: (raw) => {
    const [origin, number, records] = array(raw, 3, 3)
    const first = count.parse(number)
    return { origin: nodeId.parse(origin), first, records: parseConsecutive(records, first) }
  },
}

type AcceptedOutcome = Extract<Outcome, { ok: true }>
type RefusedOutcome = Extract<Outcome, { ok: false }>

const accepted = struct<Omit<AcceptedOutcome, 'ok' | 'errors'>>({
  ids: list(text(maxIdBytes), maxMessages),
  replicas: count,
  duplicates: list(flag, maxMessages),
})
const refused = struct<Omit<Required<RefusedOutcome>, 'ok' | 'errors'>>({
  code: oneOf(...refusalCodes),
  reason: text(1024),
  unknown: flag,
  limit: oneOf(...refusalLimits),
})
const errors = list(
  struct<MessageError>({ index: count, code: oneOf<Code[]>(...refusalCodes), message: text(1024) }),
  maxMessages,
)

/**
 * The outcome of a forwarded publish: whether it succeeded, the fields of either case, and any errors of single
 * messages.
 */
const outcome: Field<Outcome> = {
  pack: (value) => {
    const rest = value.ok ? accepted.pack(value) : refused.pack({ limit: undefined, ...value })
    return value.errors ? [value.ok, rest, errors.pack(value.errors)] : [value.ok, rest]
  },
  parse: (raw) => {
    const [ok, rest, rawErrors] = array(raw, 2, 3)
    const more = rawErrors === undefined ? undefined : { errors: errors.parse(rawErrors) }
    return flag.parse(ok)
      ? { ok: true, ...accepted.parse(rest), ...more }
      : { ok: false, ...refused.parse(rest), ...more }
  },
}

const ids = list(nodeId, maxNodes)
const ascending = where(ids, 'members in order', ascends)
const targetLog = struct<TargetLog>({ id: nodeId, to: count, holder: nodeId, decided: count, decider: nodeId })

const floorRow = struct({ tenant: tenantName, channel: channelName, seq: count, id: text(maxIdBytes) })
/**
 * All kinds of floors are encoded as a `floorRow`. A floor of the kind `expired` or `prefix` has no tenant, so the
 * tenant field holds one of these tags, which identifies the kind.
 */
const floorTags = { expired: '\u0004', prefix: '\u0005' }

const floor: Field<Floor> = {
  pack: (value) => {
    if (value.kind === 'channel') return floorRow.pack({ ...value, id: value.id ?? '' })
    // The `^` is needed because a prefix may be empty, and the name of a channel may not.
    const channel = value.kind === 'prefix' ? `^${value.prefix}` : value.fingerprint
    return floorRow.pack({ tenant: floorTags[value.kind], channel, seq: value.seq, id: '' })
  },
  parse: (raw) => {
    const { tenant, channel, seq, id } = floorRow.parse(raw)
    if (tenant === floorTags.expired) return { kind: 'expired', fingerprint: channel, seq }
    if (tenant === floorTags.prefix) return { kind: 'prefix', prefix: channel.slice(1), seq }
    return { kind: 'channel', tenant, channel, seq, ...(id && { id }) }
  },
}

const clockTimes = struct<ClockTimes>({ wallMs: clock, clusterMs: clock })

const memberState = struct<MemberState>({
  ...knownMember,
  counter: count,
  ready: flag,
  leaving: flag,
  history: nodeId,
  hasQuorum: flag,
  view: viewId,
  members: ids,
  receivesFrom: ids,
  isLagging: flag,
  isRestoring: flag,
  lacksRooms: flag,
  currentWith: ids,
  roster,
  minimum: count,
  blamed: ids,
  info: nodeInfo,
  observers,
  clocks: clockTimes,
})

/**
 * The first byte of an encoded batch. No MessagePack array begins with this byte, so it distinguishes batches from all
 * other frames.
 */
const batchTag = 2
/** The expected size of a batch without its records, in bytes. */
const batchHeadBytes = 96

/**
 * Encodes a batch in the format of `binary.ts`. A batch that carries only its sender's ack vector has no blocks.
 *
 *   tag | ballot | proposer | ack vector length | ack vector | first | number of blocks | the blocks of `packRecords`
 */
const encodeBatch = ({ view, ackVector, first, records }: RecordBatch): Uint8Array => {
  const blocks = packRecords(records, first - 1)
  const capacity = blocks.reduce((sum, { length }) => sum + length, batchHeadBytes)
  const writer = new BinaryWriter(capacity)

  writer.integer(batchTag)
  writer.integer(view.ballot)
  writer.text(view.proposer)
  writer.integer(ackVector.length)
  for (const seq of ackVector) writer.integer(seq)
  writer.integer(first)
  writer.integer(blocks.length)
  for (const block of blocks) writer.block(block)
  return writer.bytes
}

/**
 * Parses a batch in the format of `encodeBatch`. Throws `PeerError` if it is invalid. `previous` is the view of the
 * previous batch, which is almost always the same.
 */
const readBatch = (reader: BinaryReader, previous?: ViewId): RecordBatch => {
  if (reader.integer() !== batchTag) throw badFrame('expected a batch')
  const ballot = reader.integer()
  const isSameView = previous?.ballot === ballot && reader.skipText(previous.proposer)
  const view = isSameView ? previous : { ballot, proposer: nodeId.parse(reader.text(64)) }

  const ackVector: number[] = []
  for (let left = reader.integer(maxNodes); left > 0; left--) ackVector.push(reader.integer())

  const first = reader.integer()
  const records = readConsecutive(reader, first)
  if (!reader.isAtEnd) throw badFrame('bytes after the end')
  return { type: 'batch', view, ackVector, first, records }
}

const readBinary = (reader: BinaryReader, previous?: ViewId): LinkMessage => {
  if (reader.bytes[reader.at] === ephemeralTag) return { type: 'ephemeral', messages: readEphemeral(reader) }
  return readBatch(reader, previous)
}

const parseBinary = (bytes: Uint8Array): LinkMessage => readBinary(new BinaryReader(parseBlock(bytes)))

const isBinaryTag = (byte: number | undefined): boolean => byte === batchTag || byte === ephemeralTag

const purpose: Field<Fetch['purpose']> = oneOf('join', 'sync', 'follow')

const range = struct<Omit<PagePart, 'records'>>({
  origin: nodeId,
  since: count,
  after: count,
  to: count,
  time: count,
  lost: count,
  floors: list(floor, maxFloors),
})

/** The part of a page for one origin: its range, and its records, which must not go beyond the end of that range. */
const pagePart: Field<PagePart> = {
  pack: (part) => [range.pack(part), packRecords(part.records, part.after)],
  parse: (raw) => {
    const [rawRange, rawRecords] = array(raw, 2, 2)
    const part = range.parse(rawRange)
    const records = parseRecords(rawRecords, part.after)
    const last = records.at(-1)
    const seq = last ? lastSeqOf(last) : part.after
    const time = last ? lastTimeOf(last) : 0
    if (seq > part.to || time > part.time) throw badFrame('records beyond the announced end')
    return { ...part, records }
  },
}

/**
 * Encodes and parses the inner message of a `relay`, by which a node forwards a message between two other nodes. Nested
 * relays are refused, so that a message is forwarded at most once.
 */
const direct: Field<Direct> = {
  pack: (message) => (isPacked(message) ? pack(message) : encode(message)),
  parse: (raw) => {
    const message = raw instanceof Uint8Array ? parseBinary(raw) : parse(raw)
    const cannotBeRelayed = message.type === 'relay' || message.type === 'survey' || isOfObserver(message)
    if (cannotBeRelayed) throw badFrame(`a message ${message.type} in a relay`)
    return message
  },
}

type Of<Type extends PackedMessage['type']> = Omit<Extract<LinkMessage, { type: Type }>, 'type'>

const shape = <Type extends PackedMessage['type']>(fields: FieldCodecs<Of<Type>>): Field<Of<Type>> => struct(fields)

/** For each type of message, its tag on the wire and the codec of its fields. */
const shapes: { readonly [Type in PackedMessage['type']]: readonly [tag: number, body: Field<Of<Type>>] } = {
  heartbeat: [1, shape<'heartbeat'>({ states: list(memberState, maxNodes) })],
  propose: [3, shape<'propose'>({ id: viewId, members: ascending, history: nodeId })],
  nack: [4, shape<'nack'>({ id: viewId, ballot: count })],
  state: [
    5,
    where(
      shape<'state'>({
        id: viewId,
        view: viewId,
        roster,
        committedIn: viewId,
        highestSeq: count,
        have: logEnds,
        committed: list(count, maxOrigins),
        time: count,
        expired: logEnds,
        retired,
        horizon: count,
        lossHorizon: count,
        forgotten: logEnds,
      }),
      'a committed number for each origin',
      ({ have, committed }) => have.length === committed.length,
    ),
  ],
  sync: [
    6,
    shape<'sync'>({
      id: viewId,
      members: ids,
      logs: list(targetLog, maxOrigins),
      committedIn: viewId,
      starts: logEnds,
      time: count,
      forget: logEnds,
      horizon: count,
      lossHorizon: count,
      returned: logEnds,
      ends: deadEnds,
      retired,
      roster,
    }),
  ],
  synced: [7, shape<'synced'>({ id: viewId })],
  install: [8, shape<'install'>({ id: viewId })],
  fetch: [
    9,
    shape<'fetch'>({ transfer: count, acked: count, purpose, view: optional(viewId), have: logEnds, until: logEnds }),
  ],
  page: [
    10,
    shape<'page'>({
      history: nodeId,
      committedIn: viewId,
      transfer: count,
      number: count,
      previous: count,
      remaining: count,
      isComplete: flag,
      parts: list(pagePart, maxOrigins),
      retired,
    }),
  ],
  leave: [11, shape<'leave'>({ accepted: viewId })],
  relay: [12, shape<'relay'>({ from: nodeId, to: nodeId, message: direct })],
  unfollow: [14, shape<'unfollow'>({})],
  following: [
    15,
    where(
      shape<'following'>({
        transfer: count,
        memberHeartbeat,
        committed: logEnds,
        lost: list(count, maxOrigins),
        time: count,
        forgotten: logEnds,
        horizon: count,
        lossHorizon: count,
        deadEnds,
        retired,
        clockMs: clock,
        members: list(member, maxNodes),
        behindMs: wholeMs,
      }),
      'as many items in each list',
      ({ committed, lost }) => committed.length === lost.length,
    ),
  ],
  committed: [16, shape<'committed'>({ memberHeartbeat, before: logEnds, runs: list(run, maxRuns) })],
  unfollowed: [17, shape<'unfollowed'>({ ready: flag })],
  forward: [
    18,
    shape<'forward'>({
      observer: nodeId,
      number: count,
      ageMs: wholeMs,
      minReplicas: count,
      messages: messageList(maxMessages),
      more: flag,
    }),
  ],
  forwarded: [19, shape<'forwarded'>({ observer: nodeId, number: count, outcome })],
  observers: [20, shape<'observers'>({ observers })],
  ping: [21, shape<'ping'>({ sentMs: count })],
  pong: [22, shape<'pong'>({ sentMs: count, behindMs: wholeMs, isFollowed: flag, rank: count, have: logEnds })],
  directory: [23, shape<'directory'>({ observers })],
  survey: [24, shape<'survey'>({ asker: nodeId, number: count, isReply: flag, text: text(2 ** 20) })],
}

const types = new Map(Object.entries(shapes).map(([type, [tag]]) => [tag, type as PackedMessage['type']]))

/**
 * Returns the codec for the fields of one type of peer message. The cast is safe, because the table of message types
 * maps each type to the codec of exactly that type.
 */
const findBodyCodec = (type: PackedMessage['type']): Field<object> => shapes[type][1] as Field<object>

/** Converts a message to the array that is sent as MessagePack: its tag, followed by its fields. */
const pack = (message: PackedMessage): unknown[] => [
  shapes[message.type][0],
  ...(findBodyCodec(message.type).pack(message) as unknown[]),
]

/** Converts an unpacked array back to a message. Throws `PeerError` if its tag is unknown or a field is invalid. */
const parse = (raw: unknown): LinkMessage => {
  const [tag, ...fields] = array(raw, 1, 18)
  const type = types.get(Number(count.parse(tag)))
  if (type === undefined) throw badFrame('an unknown message')
  return { type, ...findBodyCodec(type).parse(fields) } as LinkMessage
}

const packr = new Packr({ useRecords: false })
const unpackr = new Unpackr({ useRecords: false })

/**
 * Decodes MessagePack that consists only of numbers, strings, bytes, booleans, nil and arrays. Throws `PeerError` for
 * anything else.
 */
export const unpack = (bytes: Uint8Array): unknown => {
  scan(bytes)
  return unpackr.unpack(bytes)
}

export const packValue = (value: unknown): Uint8Array => packr.pack(value)

export const encode = (message: LinkMessage): Uint8Array => {
  if (isPacked(message)) return packValue(pack(message))
  return message.type === 'batch' ? encodeBatch(message) : encodeEphemeral(message.messages)
}

/**
 * Calls `read` and returns its result. If `read` throws a `PeerError`, that error is returned instead. Other errors are
 * bugs, and are rethrown.
 */
export const attempt = <T>(read: () => T): T | PeerError => {
  try {
    return read()
  } catch (error) {
    if (error instanceof PeerError) return error
    throw error
  }
}

/** Decodes a frame into a peer message. For invalid bytes it returns an error instead of throwing. */
export const decode = (bytes: Uint8Array): LinkMessage | PeerError =>
  attempt(() => (isBinaryTag(bytes[0]) ? parseBinary(bytes) : parse(unpack(bytes))))

/** Decodes the frames of one link from a buffer that is about to be reused. */
export class InPlaceDecoder {
  #view: ViewId | undefined

  /**
   * Only the binary layouts are read in place: the core copies the payloads of a batch in the same step, and ephemeral
   * messages consist of strings. It may keep other messages.
   */
  decode(bytes: Buffer, start: number, end: number): LinkMessage | PeerError {
    if (!isBinaryTag(bytes[start])) return decode(Buffer.from(bytes.subarray(start, end)))
    const message = attempt(() => readBinary(new BinaryReader(bytes, start, end), this.#view))
    if (!(message instanceof PeerError) && message.type === 'batch') this.#view = message.view
    return message
  }
}
