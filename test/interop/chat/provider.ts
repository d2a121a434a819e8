// The AI SDK's side of the server in model.ts. This file imports nothing at run time, so any project can have a copy.
import type { LanguageModel } from 'ai'

/** One line of the server's response. */
export type ModelEvent = [kind: 'text' | 'refund' | 'error', value: string]

const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } }

/** Turns the server's lines into the parts of a model's response. */
const createParser = (): TransformStream<string, object> => {
  let rest = ''
  let reason = 'stop'
  return new TransformStream({
    start: (parts) => parts.enqueue({ type: 'text-start', id: 'text' }),
    transform(text, parts) {
      const lines = (rest + text).split('\n')
      rest = lines.pop() ?? ''
      for (const line of lines) {
        const [kind, value]: ModelEvent = JSON.parse(line)
        if (kind === 'text') parts.enqueue({ type: 'text-delta', id: 'text', delta: value })
        if (kind === 'error') parts.enqueue({ type: 'error', error: new Error(value) })
        if (kind !== 'refund') continue
        const input = JSON.stringify({ order: value })
        parts.enqueue({ type: 'tool-call', toolCallId: `call-${value}`, toolName: 'refund', input })
        reason = 'tool-calls'
      }
    },
    flush(parts) {
      parts.enqueue({ type: 'text-end', id: 'text' })
      parts.enqueue({ type: 'finish', finishReason: { unified: reason }, usage })
    },
  })
}

/** Returns a model of the AI SDK whose responses come from the server at this URL. */
export const modelAt = (url: string): LanguageModel => {
  const doStream = async ({ prompt, abortSignal }: { prompt: unknown; abortSignal: AbortSignal }) => {
    const { body } = await fetch(`${url}/model`, { method: 'POST', body: JSON.stringify(prompt), signal: abortSignal })
    return { stream: body?.pipeThrough(new TextDecoderStream()).pipeThrough(createParser()) }
  }
  const model = { specificationVersion: 'v4', provider: 'test', modelId: 'test', supportedUrls: {}, doStream }
  return model as unknown as LanguageModel
}
