import type {
  Committed,
  CommittedRun,
  DeadEnd,
  Follow,
  Following,
  Forward,
  Forwarded,
  KnownMember,
  ObserverState,
  Presence,
  Pulse,
  SourceClocks,
  Unfollow,
  Unfollowed,
} from '../../core/observer/message.js'
import type { Outcome } from '../../core/protocol.js'
import {
  array,
  clock,
  count,
  type Field,
  flag,
  list,
  logEnds,
  nodeId,
  oneOf,
  originsMax,
  struct,
  text,
  where,
  wholeMs,
} from './fields.js'
import { messageList, packRecords, parseRecords } from './records.js'

/** Limits of the lists in messages between observers and their sources. */
const membersMax = 4096
const runsMax = 65_536
const messagesMax = 65_536
const idBytes = 6144

export type Body<M> = Omit<M, 'type'>

const pulse = struct<Pulse>({ member: nodeId, counter: count })
const clocks = struct<SourceClocks>({ clusterMs: clock, viewSinceMs: clock, latestMs: clock })
export const deadEnds = list(struct<DeadEnd>({ id: nodeId, seq: count, after: logEnds }), originsMax)
const member = struct<KnownMember>({ id: nodeId, name: text(512), address: text(512), url: text(2048) })

const observer = struct<ObserverState>({
  id: nodeId,
  name: text(512),
  url: text(2048),
  ready: flag,
  subscribers: count,
})

const run: Field<CommittedRun> = {
  pack: ({ origin, first, records }) => [origin, first, packRecords(records)],
  parse: (raw) => {
    const [origin, number, records] = array(raw, 3, 3)
    const first = count.parse(number)
    return { origin: nodeId.parse(origin), first, records: parseRecords(records, first) }
  },
}

const ack: Field<Forward['ack']> = oneOf('all', 'local')

type Accepted = Extract<Outcome, { ok: true }>
type Refused = Extract<Outcome, { ok: false }>

const accepted = struct<Omit<Accepted, 'ok'>>({
  ids: list(text(idBytes), messagesMax),
  copies: count,
  duplicates: list(flag, messagesMax),
})
const code: Field<Refused['code']> = oneOf(
  ...(['not_ready', 'draining', 'overloaded', 'too_few_copies', 'key_conflict', 'outcome_unknown'] as const),
)
const limits: readonly Refused['limit'][] = [undefined, 'channels', 'publish_queue', 'unacknowledged_bytes', 'memory']
/** Any other limit is sent without its name. */
const limit: Field<Refused['limit']> = { ...oneOf(...limits), pack: (name) => Math.max(0, limits.indexOf(name)) }
const refused = struct<Omit<Required<Refused>, 'ok'>>({ code, reason: text(1024), unknown: flag, limit })

const outcome: Field<Outcome> = {
  pack: (value) => (value.ok ? [true, accepted.pack(value)] : [false, refused.pack({ limit: undefined, ...value })]),
  parse: (raw) => {
    const [ok, rest] = array(raw, 2, 2)
    return flag.parse(ok) ? { ok: true, ...accepted.parse(rest) } : { ok: false, ...refused.parse(rest) }
  },
}

export const observerShapes = {
  follow: [13, struct<Body<Follow>>({ number: count, have: logEnds })],
  unfollow: [14, struct<Body<Unfollow>>({})],
  following: [
    15,
    where(
      struct<Body<Following>>({
        number: count,
        pulse,
        committed: logEnds,
        lost: list(count, originsMax),
        time: count,
        forgotten: logEnds,
        horizon: count,
        deadEnds,
        clocks,
        members: list(member, membersMax),
      }),
      'as many items in each list',
      ({ committed, lost }) => committed.length === lost.length,
    ),
  ],
  committed: [16, struct<Body<Committed>>({ pulse, before: logEnds, runs: list(run, runsMax) })],
  unfollowed: [17, struct<Body<Unfollowed>>({ ready: flag })],
  forward: [
    18,
    struct<Body<Forward>>({
      observer: nodeId,
      number: count,
      ageMs: wholeMs,
      ack,
      minCopies: count,
      messages: messageList(messagesMax),
      more: flag,
    }),
  ],
  forwarded: [19, struct<Body<Forwarded>>({ observer: nodeId, number: count, outcome })],
  presence: [20, struct<Body<Presence>>({ observers: list(observer, membersMax) })],
} as const
