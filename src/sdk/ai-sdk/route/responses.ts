// The bodies of the route's responses that outlast their handler.
import { claimLimits } from '../protocol.js'
import type { Share } from './user-quota.js'

export const bodyLimits = {
  /** A longer body is handed to the server in pieces of this size, so that the route learns when it has been sent. */
  pieceBytes: 64 * 2 ** 10,
  /** A body that has not been read by then is dropped. A tab has given up sooner. */
  timeoutMs: 60_000,
}

/** Returns a response with this JSON. A long one counts against its user's quota until it has been read. */
export const createJsonResponse = (json: string, share: Share): Response => {
  const headers = { 'content-type': 'application/json', 'cache-control': 'no-store' }
  const bytes = new TextEncoder().encode(json)
  return new Response(bytes.length > bodyLimits.pieceBytes ? createCountedBody(bytes, share) : bytes, { headers })
}

const createCountedBody = (bytes: Uint8Array, share: Share): ReadableStream<Uint8Array> => {
  const pieces: Uint8Array[] = []
  // Each piece is a copy, because a view that waits in a socket would keep the whole body in memory.
  for (let start = 0; start < bytes.length; start += bodyLimits.pieceBytes)
    pieces.push(bytes.slice(start, start + bodyLimits.pieceBytes))
  share.holdResponse(bytes.length)

  let timer: ReturnType<typeof setTimeout> | undefined
  const end = (): void => {
    clearTimeout(timer)
    pieces.length = 0
    share.release()
  }
  return new ReadableStream<Uint8Array>(
    {
      start(controller) {
        timer = setTimeout(() => {
          end()
          controller.error(new Error(`the response was not read within ${bodyLimits.timeoutMs} ms`))
        }, bodyLimits.timeoutMs)
        // The timer must not delay the exit of a process. Other runtimes than Node.js return a number.
        timer.unref?.()
      },
      pull(controller) {
        controller.enqueue(pieces.shift() as Uint8Array)
        if (pieces.length > 0) return
        end()
        controller.close()
      },
      cancel: end,
    },
    { highWaterMark: 0 },
  )
}

/**
 * Returns a response whose first line is this JSON. Empty lines follow until `ended`, so no proxy closes it. A long
 * first line counts against its user's quota until it has been read.
 */
export const createOpenResponse = (json: string, share: Share, ended: Promise<void>): Response => {
  const firstLine = (createJsonResponse(`${json}\n`, share).body as ReadableStream<Uint8Array>).getReader()
  const stream = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { value } = await firstLine.read()
      if (value) return controller.enqueue(value)
      const hasEnded = await endsWithin(ended, claimLimits.heartbeatMs)
      if (hasEnded) controller.close()
      else controller.enqueue(new TextEncoder().encode('\n'))
    },
    cancel: (reason) => firstLine.cancel(reason),
  })

  // Proxies and runtimes neither compress nor buffer this content type, so the first line arrives immediately.
  const headers = {
    'content-type': 'text/event-stream',
    'cache-control': 'no-store, no-transform',
    'x-accel-buffering': 'no',
  }
  return new Response(stream, { headers })
}

const endsWithin = (ended: Promise<void>, ms: number): Promise<boolean> =>
  new Promise((resolve) => {
    const timer = setTimeout(resolve, ms, false)
    void ended.then(() => {
      clearTimeout(timer)
      resolve(true)
    })
  })
