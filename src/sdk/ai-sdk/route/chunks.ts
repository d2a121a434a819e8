// Turns the result of the application's `respond` into UI message chunks.
import { parseJsonEventStream, type UIMessageChunk, uiMessageChunkSchema } from 'ai'

/** Returns the chunks of a stream from the SDK, or of another server's response. Throws if the result is neither. */
export const toChunks = (result: ReadableStream<UIMessageChunk> | Response): ReadableStream<UIMessageChunk> => {
  if (result instanceof Response) return parseResponse(result)
  if (typeof result?.getReader === 'function') return result
  throw new TypeError('respond must return the result of toUIMessageStream, or the Response of a server')
}

const parseResponse = ({ ok, status, headers, body }: Response): ReadableStream<UIMessageChunk> => {
  const isEventStream = headers.get('content-type')?.startsWith('text/event-stream') === true
  if (!ok || !isEventStream || !body) {
    body?.cancel().catch(() => {})
    throw new Error(`respond has returned a response with status ${status}, and not a UI message stream`)
  }

  return parseJsonEventStream({ stream: body, schema: uiMessageChunkSchema }).pipeThrough(
    new TransformStream({
      // After a `start`, only a `finish` completes the answer. So a response that is empty or cut short counts as
      // failed.
      start: (controller) => controller.enqueue({ type: 'start' }),
      transform(parsed, controller) {
        if (!parsed.success) throw parsed.error
        controller.enqueue(parsed.value)
      },
    }),
  )
}

/** The route has named the message before `respond` runs. Another id would split the answer into two messages. */
export const withoutMessageId = (chunk: UIMessageChunk): UIMessageChunk => {
  if (chunk.type !== 'start') return chunk
  const { messageId: _, ...rest } = chunk
  return rest
}
