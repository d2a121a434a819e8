// The errors that a chat shows in its `error`.

/**
 * - `stale`: the chat has changed, or another response is running. The tab has caught up, and the user may try again.
 * - `refused`: the route or the application has refused the request. `status` has the HTTP status.
 * - `unsupported`: the page has changed the list of messages in a way that cannot be saved. The tab has undone that.
 * - `unreachable`: the route has not responded.
 * - `failed`, `lost`: the response is incomplete. See `TurnStatus`.
 * - `not_saved`: the backend could not save the answer.
 */
export type ChatErrorCode = 'stale' | 'refused' | 'unsupported' | 'unreachable' | 'failed' | 'lost' | 'not_saved'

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

export const createLostError = (): ChatError => new ChatError('lost', 'The response was interrupted.')

/** Has the status of a sign-out, because the chat's own user is signed out. */
export const createOtherUserError = (): ChatError =>
  new ChatError('refused', 'Another user has signed in. Reload the page.', { status: 401 })

/** True if the route says that the user is signed out, or may not see the chat. */
export const isAccessLost = (error: Error): boolean =>
  error instanceof ChatError && [401, 403, 404].includes(error.status ?? 0)

/** The SDK shows a request that ends with this error as stopped, and sends nothing automatically after it. */
export const createAbortError = (): Error => new DOMException('the response was stopped', 'AbortError')
