// What purges and revocations share. Each is published as messages, and then confirmed: a survey asks every process
// whether the change is in effect there, and the response names the nodes that have not said so.
import { setTimeout as sleep } from 'node:timers/promises'
import type { NewMessage } from '../../core/log/record.js'
import type { Effect } from '../../core/step.js'
import type { Outcome } from '../../shared/errors.js'
import { createErrorResponse, type ErrorResponse } from '../http/errors.js'
import type { NodeHandle } from '../http/node-handle.js'
import type { HttpRequest } from '../http/request.js'
import { json } from '../http/response.js'
import { toByteString } from '../json/to-byte-string.js'
import { FairQueue } from '../runtime/fair-queue.js'
import { type Replies, surveyLimits } from './inspect/surveys.js'

type Change = 'revocation' | 'purge'

export const confirmationLimits = {
  /**
   * How many confirmations of each kind run at the same time. Each is a survey, and together they use all the surveys
   * that a node allows.
   */
  maxRunning: { revocation: surveyLimits.maxOpen * 0.75, purge: surveyLimits.maxOpen * 0.25 },
  /** How many confirmations of each kind may be running or waiting. A backend may send hundreds together. */
  maxQueued: 10_000,
  /** How long a process waits for a change to be replicated to it. */
  arrivalMs: 2000,
  /** The interval at which it checks. That begins at 1 ms, because the change is usually about to arrive, and doubles. */
  maxCheckIntervalMs: 20,
}

/** The longest wait for the lease of an excluded member. It covers the default `--suspect-timeout`. */
const maxLeaseWaitMs = 5000

/**
 * What a process replies once the change is in effect there. It replies with undefined if the change has not arrived.
 */
interface Confirmation {
  /** Whether the process has written the change to disk. Undefined if it does not have to. */
  readonly isSaved: boolean | undefined
}

/**
 * Runs the surveys that confirm one kind of change. One caller gets at most half of each limit, and delays no other.
 */
export class ConfirmationQueue {
  readonly #queue: FairQueue

  constructor(change: Change) {
    this.#queue = new FairQueue(confirmationLimits.maxRunning[change], confirmationLimits.maxQueued)
  }

  /** Resolves with the result of the survey, or with undefined if the queue is full or the survey has failed. */
  async run<Result>(principal: string, survey: () => Promise<Result>): Promise<Result | undefined> {
    const neverAborted = new AbortController().signal
    try {
      return await this.#queue.run([principal], neverAborted, survey)
    } catch {
      return undefined
    }
  }
}

/** Publishes the messages of a revocation or purge, and resolves when all members have them. */
export const publishChange = (
  node: NodeHandle,
  messages: readonly NewMessage[],
  principal?: string,
): Promise<Outcome> =>
  new Promise((resolve) => {
    const settle = (effect: Effect): void => {
      if (effect.type === 'published') resolve(effect.outcome)
    }
    node.step({ type: 'publish', publisher: { settle }, messages, minReplicas: 1, principal })
  })

/** Waits until `isDone` returns true, but at most for `arrivalMs`. Resolves with its last result. */
export const waitUntil = async (isDone: () => boolean): Promise<boolean> => {
  const { arrivalMs, maxCheckIntervalMs } = confirmationLimits
  let intervalMs = 1
  for (let waitedMs = 0; waitedMs < arrivalMs && !isDone(); waitedMs += intervalMs) {
    await sleep(intervalMs)
    intervalMs = Math.min(2 * intervalMs, maxCheckIntervalMs)
  }
  return isDone()
}

/**
 * Waits until the excluded members among the missing processes cannot be serving users any more, and returns the replies
 * without them. It does not wait for longer than `maxLeaseWaitMs`.
 */
export const outwaitLeases = async <Value>(replies: Replies<Value>): Promise<Replies<Value>> => {
  const ending = [...replies.servingMs].filter(([, ms]) => ms <= maxLeaseWaitMs)
  const waitMs = Math.max(0, ...ending.map(([, ms]) => ms))
  if (waitMs > 0) await sleep(waitMs)
  return { ...replies, missing: replies.missing.filter((name) => !ending.some(([other]) => other === name)) }
}

/** Responds with the nodes that have a change. If any node has to save it, also says which nodes have done so. */
export const respondWithCoverage = (request: HttpRequest, replies: Replies<Confirmation | undefined>): void => {
  const { answered, missing, values } = replies
  const saved = answered.filter((_, i) => values[i]?.isSaved === true)
  const unsaved = answered.filter((_, i) => values[i]?.isSaved === false)
  const needsSaving = values.some((each) => each?.isSaved !== undefined)

  const body = needsSaving ? { answered, missing, saved, unsaved } : { answered, missing }
  request.respond(200, json, toByteString(JSON.stringify(body)))
}

/** Returns the error response for a change that may or may not have reached all nodes. */
export const createUnconfirmedError = (change: Change): ErrorResponse => {
  const reason = `this node could not confirm which nodes have the ${change}: retry it`
  return createErrorResponse('outcome_unknown', reason, { unknown: true })
}
