// The delays of a graceful shutdown, which give proxies, clients and other nodes time to react. See
// `NodeRuntime.close`.
import { setTimeout as sleep } from 'node:timers/promises'
import { kindOf } from '../../core/channels/names.js'
import type { Engine } from '../../core/engine.js'
import type { SavedState } from '../../core/retention/saved-state.js'
import type { Input } from '../../core/step.js'
import type { NodeHandle } from '../http/node-handle.js'

const checkMs = 20

/** A stopping node disconnects its subscribers gradually, on average one subscriber every this many milliseconds. */
const subscriberMs = 5
/** A stopping node ends its polls and push connections in groups that are this many milliseconds apart. */
const groupMs = 50

/**
 * How long a stopping node waits for the other nodes to agree on a membership without it. Until then, it keeps
 * acknowledging their messages.
 */
export const releaseMs = 2000

/**
 * How long a stopping node keeps serving after `/readyz` has begun to fail, so that a health check that runs every
 * second notices in time.
 */
export const noticeMs = 1500

/**
 * How much longer than `--drain-timeout` the last member waits for a joining node, for each retained message. That is
 * 25 s for a million messages, about twice what copying them takes on a 2 GHz core.
 */
export const copyMsPerMessage = 0.025

const incompleteHandover =
  'the last member stops before a joining node has copied its messages, so they are lost: wait until the new node is ready, or raise --drain-timeout'

/**
 * Delays the shutdown until a joining node has copied the retained messages, if this node is the last member that has
 * them. Resolves with the milliseconds by which a large history has extended the drain timeout.
 */
export const handOver = async (node: NodeHandle, limitMs: number): Promise<number> => {
  const startMs = performance.now()
  const copyMs = (node.status().gauges.retained_messages ?? 0) * copyMsPerMessage
  await waitUntil(() => !isOnlySource(node), limitMs + copyMs)
  if (isOnlySource(node)) node.report({ event: 'handover_incomplete', detail: { reason: incompleteHandover } })
  return Math.min(copyMs, performance.now() - startMs)
}

/**
 * True if a joining node still has to copy the retained messages, and no other ready member can supply them. A joining
 * node is not in the view yet, so the status lists it as `partitioned` and not ready.
 */
export const isOnlySource = (node: NodeHandle): boolean => {
  const { members, gauges } = node.status()
  const running = members.filter(({ self, state }) => !self && (state === 'alive' || state === 'partitioned'))
  const hasSuccessor = running.some(({ state, ready }) => state === 'partitioned' && !ready)
  return hasSuccessor && Boolean(gauges.retained_messages) && !running.some(({ ready }) => ready)
}

/** Logs the bans and last values that are lost because this member stops without a state file. */
export const reportDiscarded = (node: Pick<NodeHandle, 'status' | 'report'>, engine: Engine): void => {
  if (!engine.durable) return
  reportUnrestored(node, engine.durable)
  reportLastCopies(node, engine)
}

/** Logs the values of a discarded history that this member has not restored yet. Running members do not have them. */
const reportUnrestored = (node: Pick<NodeHandle, 'report'>, { unrestored }: SavedState): void => {
  if (unrestored.length === 0) return
  const revoked = unrestored.filter(({ tenant }) => kindOf(tenant) === 'revocations').length
  const remedy =
    'this node stops before it has restored them from a discarded history: repeat those calls, and set --state-file'
  const detail = { last_values: unrestored.length - revoked, revocations: revoked, remedy }
  node.report({ event: 'state_discarded', detail })
}

/** Logs the values of the cluster, if this member is the last one. */
const reportLastCopies = (node: Pick<NodeHandle, 'status' | 'report'>, { channels, revocations }: Engine): void => {
  const [store] = channels
  // The markers of purges are stored as last values, but do not count as such here.
  const count = (store?.lastValues.count ?? 0) - (store?.purges.count ?? 0)
  if (count === 0) return

  // The members that have agreed on a membership without this node appear to it as partitioned.
  const running = node.status().members.filter(({ state }) => state === 'alive' || state === 'partitioned')
  if (running.some(({ self, ready }) => !self && ready)) return

  const revoked = revocations.count
  const remedy = 'set --state-file to keep them when all nodes stop'
  node.report({ event: 'state_discarded', detail: { last_values: count - revoked, revocations: revoked, remedy } })
}

/**
 * Ends the polls and push connections of a stopping node a few at a time, within `limitMs`. Ending them all together
 * would flood the other nodes with reconnecting clients.
 */
export const endSubscribers = async (count: number, step: (input: Input) => void, limitMs: number): Promise<void> => {
  const durationMs = Math.min(count * subscriberMs, limitMs)
  for (let left = durationMs / groupMs; left > 1; left--) {
    // End one of the remaining groups. For example, with four groups left, that is a quarter of the subscribers.
    step({ type: 'drain', share: 1 / left })
    await sleep(groupMs)
  }
  step({ type: 'drain' })
}

/** Resolves when the condition holds, or after `limitMs`. */
export const waitUntil = async (condition: () => boolean, limitMs: number): Promise<void> => {
  const untilMs = performance.now() + limitMs
  while (!condition() && performance.now() < untilMs) await sleep(checkMs)
}
