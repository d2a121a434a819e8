// The errors that a chat shows in its `error`.

/**
 * - `stale`: the chat has changed, or another response is running. The tab has caught up, and the user may try again.
 * - `refused`: the route or the application has refused the request. `status` has the HTTP status.
 * - `unreachable`: the route has not responded.
 * - `failed`, `lost`: the response is incomplete. See `TurnStatus`.
 * - `not_saved`: the backend could not save the answer.
 */
export type ChatErrorCode = 'stale' | 'refused' | 'unreachable' | 'failed' | 'lost' | 'not_saved'

/** An error of a chat. Its message is written for the user, and applications can rely on `code`. */
export class ChatError extends Error {
  override readonly name = 'ChatError'
  /** The HTTP status, if the route has responded. */
  readonly status: number | undefined

  constructor(
    readonly code: ChatErrorCode,
    message: string,
    options?: { readonly status?: number; readonly cause?: unknown },
  ) {
    super(message, options)
    this.status = options?.status
  }
}

/** The SDK shows a request that ends with this error as stopped, and sends nothing automatically after it. */
export const createAbortError = (): Error => new DOMException('the response was stopped', 'AbortError')
