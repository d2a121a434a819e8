// The errors that the client library reports to programs.

type InvalidCode = 'bad_request' | 'bad_channel' | 'bad_cursor' | 'bad_key' | 'bad_message' | 'bad_option' | 'too_large'
type DeniedCode = 'unauthorized' | 'forbidden' | 'not_found' | 'key_conflict'
type UnfinishedCode = 'unreachable' | 'too_few_replicas' | 'outcome_unknown' | 'queue_full' | 'closed' | 'node_failed'
type CallbackCode = 'token_failed' | 'handler_failed' | 'store_failed'

/** The usual codes, which an editor offers. A node may send others, and later releases may add some. */
export type ErrorCode = InvalidCode | DeniedCode | UnfinishedCode | CallbackCode | (string & {})

/** Base class of all errors of a client or an embedded node. Programs can rely on `code`; `message` is for people. */
export class CarillonError extends Error {
  override readonly name: string = 'CarillonError'
  constructor(
    readonly code: ErrorCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options)
  }
}

/**
 * The request itself is invalid or forbidden, and repeating it cannot help. `code` comes from the server.
 * Nothing was changed.
 */
export class RefusedError extends CarillonError {
  override readonly name = 'RefusedError'
  constructor(
    code: ErrorCode,
    message: string,
    /** The HTTP status of the refusal, or 0 if the client library refused the call without sending it. */
    readonly status: number,
    readonly server: string,
  ) {
    super(code, server === '' ? message : `${server} refused: ${message}`)
  }
}

const notDone = {
  unreachable: 'no server is reachable and ready',
  /** Nodes were reachable, but the cluster had fewer of them than the publish's `minReplicas` requires. */
  too_few_replicas: 'there are too few nodes',
} as const

/**
 * The request was not executed within its time limit, because no node was reachable and ready, or because the cluster
 * had fewer nodes than the publish's `minReplicas`.
 */
export class UnreachableError extends CarillonError {
  override readonly name = 'UnreachableError'
  constructor(
    readonly reason: string,
    override readonly code: keyof typeof notDone = 'unreachable',
  ) {
    super(code, `${notDone[code]}: ${reason}`)
  }
}

/**
 * No node confirmed the request in time, so it may have been executed. Publishing again with the same `key` is safe.
 */
export class UnknownOutcomeError extends CarillonError {
  override readonly name = 'UnknownOutcomeError'
  constructor(
    readonly reason: string,
    readonly key?: string,
    options?: ErrorOptions,
  ) {
    super('outcome_unknown', `the outcome is unknown: ${reason}`, options)
  }
}

/** The client or the subscription was closed. */
export class ClosedError extends CarillonError {
  override readonly name = 'ClosedError'
  constructor(message = 'the client is closed') {
    super('closed', message)
  }
}
