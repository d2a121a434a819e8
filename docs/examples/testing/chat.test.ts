// Sends a question to the chat route as a tab would, with the AI SDK's mock model.
import { convertToModelMessages, simulateReadableStream, streamText, toUIMessageStream, type UIMessage } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { createChatRoute } from 'carillon/ai-sdk'
import { expect, test } from 'vitest'
import { startNode } from './start-node.js'

const usage = {
  inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 1, text: 1, reasoning: 0 },
}
const model = new MockLanguageModelV4({
  doStream: async () => ({
    stream: simulateReadableStream({
      chunks: [
        { type: 'text-start', id: 'text' },
        { type: 'text-delta', id: 'text', delta: 'Hello!' },
        { type: 'text-end', id: 'text' },
        { type: 'finish', finishReason: { unified: 'stop', raw: undefined }, usage },
      ],
    }),
  }),
})

test('a question and its answer are saved', async () => {
  let chat: { messages: UIMessage[]; version: string } | undefined
  const turns: Promise<unknown>[] = []
  const route = createChatRoute({
    bus: await startNode(),
    user: () => '42',
    load: () => chat,
    save({ messages, version }) {
      if (version !== chat?.version) return false
      chat = { messages: structuredClone(messages), version: crypto.randomUUID() }
      return true
    },
    waitUntil: (turn) => turns.push(turn),
    async respond({ messages }) {
      const { stream } = streamText({ model, prompt: await convertToModelMessages(messages) })
      return toUIMessageStream({ stream })
    },
  })

  const message = { id: 'm1', role: 'user', parts: [{ type: 'text', text: 'Hi' }] }
  await route.POST(
    new Request('http://localhost/api/chat?id=support', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ version: null, change: { type: 'question', message } }),
    }),
  )
  await Promise.all(turns) // These promises resolve when the answer is saved.

  const texts = chat?.messages.flatMap(({ parts }) => parts.filter(({ type }) => type === 'text'))
  expect(texts).toMatchObject([{ text: 'Hi' }, { text: 'Hello!' }])
})
