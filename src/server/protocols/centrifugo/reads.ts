// Executes the reads of `recovery.ts` at this node, for a recovery or for the commands `history` and `presence`.
import { isPresenceName } from '../../../core/channels/names.js'
import type { Delivery, Effect } from '../../../core/step.js'
import { NodeError } from '../../../shared/errors.js'
import type { Params } from './codec.js'
import { refuseUnavailable } from './codes.js'
import { emptyRoom, type MemberList } from './encoder.js'
import { type Read, type Reads, readBacklog } from './recovery.js'
import type { SubscriptionOwner } from './subscription.js'

/** Resolves with the result of these reads of one channel. Other clients are served between two pages. */
export const runReads = async <Result>(
  owner: SubscriptionOwner,
  channel: string,
  reads: Reads<Result>,
): Promise<Result> => {
  let step = reads.next()
  while (!step.done) {
    const read = step.value
    owner.reader.charge(read.collectedBytes ?? 0)
    const page = await owner.inTurn(() => readPage(owner, channel, read))
    step = await owner.inTurn(() => reads.next(page))
  }
  return step.value
}

/** Resolves with one page, or with undefined if its cursor is invalid. Rejects with a NodeError. */
const readPage = (owner: SubscriptionOwner, channel: string, read: Read): Promise<Delivery | undefined> => {
  const { from, needsBarrier = false, barrierRetries = 0 } = read
  const { tenant, memoryPrincipal: principal, context } = owner.request
  const { maxPollLimit: limit, maxPageBytes: bytes } = context.options
  return new Promise((resolve, reject) => {
    const settle = (effect: Effect): void => {
      if (effect.type === 'page') resolve(effect.delivery)
      else if (effect.type === 'deferred') owner.inTurn(poll).catch(reject)
      else if (effect.type === 'refuse' && effect.code === 'bad_cursor') resolve(undefined)
      else if (effect.type === 'refuse') reject(new NodeError(effect.code, effect.reason, effect))
    }

    const subscriber = { needsBarrier, barrierRetries, principal, settle }
    const page = { tenant, channels: [channel], from, limit, bytes }
    const poll = (): void =>
      context.node.step({ type: 'subscribe', subscriber, ...page, waitMs: 0, showsEvicted: true })
    poll()
  })
}

/**
 * Resolves with the protocol's `HistoryResult`: the newest messages of a channel, newest first, and the position after
 * them. Rejects with a NodeError.
 */
export const readHistory = async (owner: SubscriptionOwner, channel: string, params: Params): Promise<object> => {
  const { options } = owner.request.context
  const { limit = 0, reverse, since } = params
  const requestsNewest = reverse && !since && limit >= 1
  if (!requestsNewest || isPresenceName(channel))
    refuseUnavailable('history has only the newest messages of a channel: set reverse and a limit, and omit since')

  const isWithinLimit = limit <= options.maxRecoveryMessages
  const backlog = isWithinLimit ? await runReads(owner, channel, readBacklog(`last:${limit}`, options)) : undefined
  if (!backlog) throw new NodeError('too_large', 'the history is too large, or partly evicted: lower the limit')

  return await owner.inTurn(() => {
    owner.checkBacklog()
    const publications = backlog.messages
      .slice(-limit)
      .reverse()
      .map((message) => owner.encoder.toPublication(message))
    return { publications, epoch: backlog.cursor, offset: 0 }
  })
}

/** Resolves with the current members of a presence room. Rejects with a NodeError. */
export const readMembers = async (owner: SubscriptionOwner, channel: string): Promise<MemberList> => {
  const page = await owner.inTurn(() => readPage(owner, channel, { from: { last: 1 }, needsBarrier: true }))
  const list = page?.messages.at(-1)
  return await owner.inTurn(() => (list ? owner.encoder.parseList(list) : emptyRoom))
}
