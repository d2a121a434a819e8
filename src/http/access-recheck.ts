import { BusError } from '../core/errors.js'
import type { Identity } from './access/authenticator.js'
import { BusRequest } from './bus-request.js'
import type { PendingRequest } from './connection.js'
import type { ServerContext } from './context.js'
import { errorResponseFor } from './errors.js'

/** A poll that waits, or a request whose body is still being received. */
const isHeld = (request: PendingRequest): request is PendingRequest & BusRequest =>
  request instanceof BusRequest && !request.answered && (request.waits || request.receiving || request.isQueued)

/**
 * Checks connected clients again when secrets, keys or revocations change, and ends the streams, WebSockets and polls of
 * those that have lost their rights.
 */
export const recheckOnChange = (context: ServerContext): void => {
  const { authenticator, workQueue, bus, connections, streams } = context

  const confirm = async (identity: Identity, refuse: (error: unknown) => void): Promise<void> => {
    try {
      await authenticator?.confirm?.(identity)
    } catch (error) {
      if (!(error instanceof BusError)) context.counters.internalError(error)
      refuse(error)
    }
  }

  const endRequest = (request: PendingRequest & BusRequest, error: unknown): void => {
    if (!isHeld(request)) return
    bus.step({ type: 'cancel', subscriber: request })
    const reason = error instanceof BusError ? error.message : 'the access check failed'
    request.settle({ type: 'refuse', subscriber: request, code: 'unauthorized', reason })
  }

  authenticator?.watch?.(() => {
    for (const stream of streams.all) {
      const end = (error: unknown): void => {
        if (!stream.isClosed) stream.owner.end(errorResponseFor(error))
      }
      workQueue.later(() => void confirm(stream.owner.identity, end))
    }
    for (const { pending } of connections.all())
      for (const request of pending) {
        const { identity } = request
        if (identity && isHeld(request))
          workQueue.later(() => void confirm(identity, (error) => endRequest(request, error)))
      }
  })
}
