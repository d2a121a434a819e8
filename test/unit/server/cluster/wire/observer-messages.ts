import type { Arbitrary } from 'fast-check'
import type { NodeId } from '../../../../../src/core/log/node-id.js'
import type { LogEnd, Owned, StampedBlock } from '../../../../../src/core/log/record.js'
import type { ObserverMessage, ObserverState } from '../../../../../src/core/peer-messages.js'
import type { Outcome } from '../../../../../src/core/step.js'
import { refusalLimits } from '../../../../../src/shared/errors.js'
import { fc } from '../../../../support/seed.js'

interface Parts {
  readonly id: Arbitrary<NodeId>
  readonly count: Arbitrary<number>
  readonly text: Arbitrary<string>
  readonly ends: Arbitrary<readonly LogEnd[]>
  readonly message: Arbitrary<Owned>
  readonly observers: Arbitrary<readonly ObserverState[]>
  records(first: number): Arbitrary<readonly StampedBlock[]>
}

/** What observers and their sources may send. */
export const observerMessages = (parts: Parts): Arbitrary<ObserverMessage> => {
  const { id, count, text, ends, message, observers, records } = parts
  const memberHeartbeat = fc.record({ member: id, counter: count })
  const clock = fc.nat(2 ** 40)
  const run = fc
    .nat(2 ** 40)
    .chain((first) => fc.record({ origin: id, first: fc.constant(first), records: records(first) }))
  const accepted: Arbitrary<Outcome> = fc.record({
    ok: fc.constant(true),
    ids: fc.array(text, { maxLength: 4 }),
    replicas: count,
    duplicates: fc.array(fc.boolean(), { maxLength: 4 }),
  })
  const refused: Arbitrary<Outcome> = fc.record({
    ok: fc.constant(false),
    code: fc.constantFrom('not_ready', 'draining', 'overloaded', 'too_few_replicas', 'key_conflict', 'outcome_unknown'),
    reason: text,
    unknown: fc.boolean(),
    limit: fc.constantFrom(...refusalLimits),
  })
  const fault = fc.record({ index: count, code: fc.constant('key_conflict' as const), message: text })
  const withFaults = fc
    .tuple(fc.oneof(accepted, refused), fc.array(fault, { maxLength: 4 }))
    .map(([outcome, errors]): Outcome => ({ ...outcome, errors }))
  return fc.oneof(
    fc.record({ type: fc.constant('unfollow' as const) }),
    fc.record({ type: fc.constant('ping' as const), sentMs: count }),
    fc.record({
      type: fc.constant('pong' as const),
      sentMs: count,
      behindMs: count,
      isFollowed: fc.boolean(),
      rank: count,
      have: ends,
    }),
    fc.record({ type: fc.constant('observers' as const), observers }),
    fc.record({ type: fc.constant('directory' as const), observers }),
    ends.chain((committed) =>
      fc.record({
        type: fc.constant('following' as const),
        transfer: count,
        memberHeartbeat,
        committed: fc.constant(committed),
        lost: fc.constant(committed.map(([, seq]) => seq)),
        time: count,
        forgotten: ends,
        behindMs: count,
        horizon: count,
        lossHorizon: count,
        retired: fc.array(fc.record({ id, seq: count, after: ends, lastTime: count, time: count }), { maxLength: 3 }),
        deadEnds: fc.array(fc.record({ id, seq: count, after: ends }), { maxLength: 3 }),
        clockMs: clock,
        members: fc.array(fc.record({ id, name: text, address: text, url: text }), { maxLength: 3 }),
      }),
    ),
    fc.record({
      type: fc.constant('committed' as const),
      memberHeartbeat,
      before: ends,
      runs: fc.array(run, { maxLength: 3 }),
    }),
    fc.record({ type: fc.constant('unfollowed' as const), ready: fc.boolean() }),
    fc.record({
      type: fc.constant('forward' as const),
      observer: id,
      number: count,
      ageMs: clock,
      minReplicas: count,
      messages: fc.array(message, { minLength: 1, maxLength: 4 }),
      more: fc.boolean(),
    }),
    fc.record({
      type: fc.constant('forwarded' as const),
      observer: id,
      number: count,
      outcome: fc.oneof(accepted, refused, withFaults),
    }),
  )
}
