// Checks the invariants of core/mesh/README.md on a node's state, for tests and the simulator. Each function returns
// the violations.

import { type Channel, channelsOf } from '../channels/channel.js'
import { precedes } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import { chargeOf, type QuotaName, type Usage } from '../memory/usage.js'
import type { Channels } from './channels.js'

/** Checks that the array `orderedLog.committed` matches the `committed` field of each origin's log (invariant I1). */
export const auditCommitted = (orderedLog: LamportOrderedLog): string[] =>
  orderedLog.origins.some(({ committed, slot }) => orderedLog.committed[slot] !== committed)
    ? ['I1: the committed vector is off']
    : []

/**
 * Checks that all allocated payload bytes and record slots belong to some record in a log. Anything else is a memory
 * leak.
 */
export const auditMemory = ({ orderedLog, forgetting }: Channels): string[] => {
  const { records, origins } = orderedLog
  let bytes = 0
  let count = 0
  for (const origin of new Set([...origins, ...forgetting.keys()])) {
    for (const entry of origin.between(0)) {
      bytes += entry.regionBytes
      count++
    }
  }

  const broken: string[] = []
  const { arena } = records
  if (bytes !== arena.bytes) broken.push(`I9: records own ${bytes} of ${arena.bytes} bytes in the arena`)
  if (count !== records.count) broken.push(`I9: records own ${count} of ${records.count} rowIds`)
  return broken
}

/**
 * Checks each channel's floors and the order of its messages (invariants I7 and I9). Also checks the store's total
 * counts of messages and bytes.
 */
export const auditChannels = (channels: Channels): string[] => {
  const broken: string[] = []
  let count = 0
  let bytes = 0
  for (const channel of channels.all()) {
    broken.push(...auditChannel(channel))
    for (let i = 0; i < channel.ring.length; i++) {
      const entry = channel.ring.at(i)
      if (!entry || entry.isPinned || channelsOf(entry)[0] !== channel) continue
      bytes += entry.size
      count++
    }
  }
  if (count !== channels.count || bytes !== channels.bytes) broken.push('I9: the sums are off')
  return broken
}

/** Checks one channel: no floor is beyond the committed records, and its ring holds only retained records, in order. */
const auditChannel = ({ ring, floors, name }: Channel): string[] => {
  const broken: string[] = []
  for (const [{ id, committed }, { seq }] of floors)
    if (seq > committed) broken.push(`I7: ${name} floor ${seq} of ${id}, committed ${committed}`)
  for (let i = 0; i < ring.length; i++) {
    const entry = ring.at(i)
    const isInLog = entry?.isRetained && entry.origin.at(entry.seq)?.is(entry)
    if (!isInLog) broken.push(`I9: ${name} has a foreign record at ${i}`)
    const last = i > 0 ? ring.at(i - 1) : undefined
    if (last && entry && !precedes(last, entry)) broken.push(`I9: ${name} is not in order at ${i}`)
  }
  return broken
}

/**
 * Checks each node's log: its records must be in order, nothing may be committed that was not received, and nothing may
 * be evicted that was not committed (invariants I1, I3 and I7).
 */
export const auditOrigins = (orderedLog: LamportOrderedLog): string[] => orderedLog.origins.flatMap(auditOrigin)

/** Returns the violations of the invariants I1, I3 and I7 in one origin's log. */
const auditOrigin = (origin: OriginLog): string[] => {
  const { id, received, committed, floors } = origin
  const broken: string[] = []
  if (committed > received) broken.push(`I1: ${id} committed ${committed} of ${received}`)
  if (floors.evicted > committed) broken.push(`I7: ${id} lost ${floors.evicted}, committed ${committed}`)
  let time = 0
  for (const entry of origin.between(0)) {
    if (!origin.at(entry.seq)?.is(entry) || entry.time <= time) broken.push(`I3: ${id} ${entry.seq} out of order`)
    time = entry.time
  }
  return broken
}

/**
 * Checks the records that are retained for duplicate detection (invariant I11). Each must be listed in its user's
 * account, in the order of sequence numbers, and the memory budgets must count exactly these records.
 */
export const auditDedupRecords = (stores: readonly Channels[], { dedupQuotas }: Usage): string[] => {
  const broken: string[] = []
  let unlisted = 0
  for (const { orderedLog, forgetting } of stores) {
    for (const origin of new Set([...orderedLog.origins, ...forgetting.keys()])) {
      for (const { isDedupRecord } of origin.between(0)) {
        if (isDedupRecord) unlisted++
      }
    }
  }
  if (unlisted !== dedupQuotas.keys.dedupRecords + dedupQuotas.producers.dedupRecords)
    broken.push('I11: the dedup quotas are miscounted')

  const accounts = Object.values(dedupQuotas).flatMap((budget) => [...budget.accounts.values()])
  for (const { store, dedupKeys, size, user } of accounts) {
    const records = stores.find((each) => each.dedupKeys === store)?.orderedLog.records
    for (const [key, rowIds] of dedupKeys) {
      const dedupRecords = [rowIds].flat().map((rowId) => records?.entry(rowId))
      const isRight = (dedupRecord: Entry | undefined, i: number): boolean =>
        dedupRecord?.isDedupRecord === true &&
        dedupRecord.dedupKey?.key === key &&
        dedupRecord.number > (dedupRecords[i - 1]?.number ?? -1)
      if (dedupRecords.length === 0 || !dedupRecords.every(isRight)) broken.push(`I11: ${key} has wrong holders`)
    }
    const listed = [...dedupKeys.values()].flat().length
    if (listed !== size) broken.push(`I11: the dedup records of "${user}" are miscounted`)
    unlisted -= size
  }

  if (unlisted !== 0) broken.push(`I11: ${unlisted} dedup records have no account`)
  return broken
}

/** Checks that each principal is charged for exactly its channels and waiting subscribers (invariant I12). */
export const auditPrincipals = (stores: readonly Channels[], usage: Usage): string[] => {
  const channels = stores.flatMap((store) => [...store.all()])
  const waiting = [...new Set(channels.flatMap(({ subscribers }) => subscribers))]
  const check = (name: QuotaName, ofChannel: (each: Channel) => number, ofWaiting: typeof chargeOf): string[] => {
    // Start with what each principal is charged, and deduct what it should be charged. Nothing may remain.
    const excess = new Map(
      usage[name].usageByPrincipal.principals.map((principal) => [principal, usage[name].usedByPrincipal(principal)]),
    )
    const deduct = (principal: string | undefined, due: number) =>
      excess.set(principal, (excess.get(principal) ?? 0) - due)
    for (const channel of channels) deduct(channel.principal, ofChannel(channel))
    for (const subscription of waiting) deduct(subscription.principal, ofWaiting(subscription))
    excess.delete(undefined)
    return [...excess].flatMap(([principal, amount]) =>
      amount === 0 ? [] : `I12: ${name} of ${principal} is off by ${amount}`,
    )
  }
  const none = () => 0
  const one = () => 1
  return [
    ...check('memory', ({ heapBytes }) => heapBytes, chargeOf),
    ...check('channels', one, none),
    ...check('subscribers', none, one),
    ...check('subscriptions', none, (each) => each.channels.length),
  ]
}
