// The errors that the client library reports to applications.

type InvalidCode = 'bad_request' | 'bad_channel' | 'bad_cursor' | 'bad_key' | 'bad_message' | 'bad_option' | 'too_large'
type DeniedCode = 'unauthorized' | 'forbidden' | 'not_found' | 'key_conflict' | 'quota_exceeded'
type UnfinishedCode =
  'unreachable' | 'too_few_replicas' | 'outcome_unknown' | 'queue_full' | 'closed' | 'node_failed' | 'transport_failed'
type CallbackCode = 'token_failed' | 'other_user' | 'handler_failed' | 'store_failed'

/**
 * The code of a `CarillonError`. The common codes are listed for autocompletion. The list is not exhaustive: a node may
 * send other codes, and later releases may add codes.
 */
export type ErrorCode = InvalidCode | DeniedCode | UnfinishedCode | CallbackCode | (string & {})

/**
 * The base class of all errors of a client or an embedded node. Applications can rely on `code`, whereas `message` is
 * meant for humans.
 */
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
 * The request is invalid or forbidden, or a storage quota is full, so retrying it cannot help. The request had no
 * effect. `code` identifies the reason.
 */
export class RefusedError extends CarillonError {
  override readonly name = 'RefusedError'
  constructor(
    code: ErrorCode,
    message: string,
    /** The HTTP status of the refusal, or 0 if the client library refused the call without sending it. */
    readonly status: number,
    readonly server: string,
    /** True if the user is banned, so that a new token is refused too. `code` is then `unauthorized`. */
    readonly banned = false,
    /** If a subscription is `forbidden`, the channels and patterns to which the user has no access. */
    readonly channels: readonly string[] = [],
  ) {
    super(code, server === '' ? message : `${server} refused: ${message}`)
  }
}

const notDone = {
  unreachable: 'no server is reachable and ready',
  /** Nodes were reachable, but the cluster had fewer nodes than the publish's `minReplicas` requires. */
  too_few_replicas: 'there are too few nodes',
} as const

/**
 * The request timed out and was not executed, because no node was reachable and ready, or because the cluster had fewer
 * nodes than the publish's `minReplicas`. It is safe to retry.
 */
export class UnreachableError extends CarillonError {
  override readonly name = 'UnreachableError'
  constructor(
    readonly reason: string,
    override readonly code: 'unreachable' | 'too_few_replicas' = 'unreachable',
  ) {
    super(code, `${notDone[code]}: ${reason}`)
  }
}

/**
 * No node confirmed the request in time, so the request may or may not have been executed. To retry a publish without
 * creating a duplicate, pass this error's `key` as the option `key`.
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
