// Anthropic's package with extended thinking, and a stand-in for the Messages API.
import { createHash } from 'node:crypto'
import { createAnthropic as createPackage } from '@ai-sdk/anthropic'
import { type CreateProvider, type Events, halve, type Item, type Json } from './stand-in.js'

/** Newer models bind their thinking to all earlier messages, and refuse it after any of those has changed. */
const sign = (thinking: string, earlier: Json[]): string =>
  createHash('sha256')
    .update(JSON.stringify([thinking, earlier]))
    .digest('base64')

const renderItem = (item: Item, id: number, index: number, earlier: Json[]): Events['items'][number] => {
  const start = (content_block: object, at = index) => ({ type: 'content_block_start', index: at, content_block })
  const delta = (type: string, field: string, text: string) => ({
    type: 'content_block_delta',
    index,
    delta: { type, [field]: text },
  })
  const stop = (at = index) => ({ type: 'content_block_stop', index: at })
  const stream = (block: object, type: string, field: string, text: string, last: object[] = [stop()]) => {
    const [first, second] = halve(text)
    return [
      [start(block), delta(type, field, first)],
      [delta(type, field, second), ...last],
    ] as const
  }

  switch (item.type) {
    case 'text':
      return stream({ type: 'text', text: '' }, 'text_delta', 'text', item.text)
    case 'reasoning': {
      const last = [delta('signature_delta', 'signature', sign(item.text, earlier)), stop()]
      return stream({ type: 'thinking', thinking: '' }, 'thinking_delta', 'thinking', item.text, last)
    }
    case 'call': {
      const block = { type: 'tool_use', id: `toolu_${id}`, name: item.name, input: {} }
      return stream(block, 'input_json_delta', 'partial_json', JSON.stringify(item.input))
    }
    case 'search': {
      const block = { type: 'server_tool_use', id: `srvtoolu_${id}`, name: 'web_search', input: {} }
      const page = {
        type: 'web_search_result',
        url: 'https://bells.example/',
        title: 'Bells',
        encrypted_content: 'x',
        page_age: null,
      }
      const result = start({ type: 'web_search_tool_result', tool_use_id: block.id, content: [page] }, index + 1)
      const [first, second] = stream(block, 'input_json_delta', 'partial_json', JSON.stringify({ query: item.text }))
      return [
        [...first, ...second],
        [result, stop(index + 1)],
      ]
    }
  }
}

const listIds = (message: Json, type: string, field: string): string =>
  (message?.content ?? [])
    .flatMap((block: Json) => (block.type === type ? [block[field]] : []))
    .sort()
    .join()

const findRefusal = (message: Json, index: number, messages: Json[]): string | undefined => {
  const { content } = message
  if (content.length === 0) return 'a message is empty'
  if (content.at(-1).type === 'thinking') return 'the last block of a message is thinking'
  for (const block of content) {
    if (block.type === 'text' && block.text.trim() === '') return 'a text block is blank'
    const isForged = block.type === 'thinking' && block.signature !== sign(block.thinking, messages.slice(0, index))
    if (isForged) return 'a signature is invalid'
    if (block.type === 'tool_use' && typeof block.input !== 'object') return 'the input of a tool is no object'
  }
  if (listIds(message, 'tool_use', 'id') !== listIds(messages[index + 1], 'tool_result', 'tool_use_id'))
    return 'tool calls and the results in the next message do not match'
  if (listIds(message, 'server_tool_use', 'id') !== listIds(message, 'web_search_tool_result', 'tool_use_id'))
    return 'a search lacks its result'
  return undefined
}

export const createAnthropic: CreateProvider = (fetch) => {
  const anthropic = createPackage({ apiKey: 'none', fetch })
  return {
    model: anthropic('claude-sonnet-4-5'),
    providerOptions: { anthropic: { thinking: { type: 'enabled', budgetTokens: 1024 } } },
    searchTool: anthropic.tools.webSearch_20250305() as never,
    errorEvent: { type: 'error', error: { type: 'overloaded_error', message: 'overloaded' } },
    findRefusal: ({ messages }) => messages.map(findRefusal).find(Boolean),
    render({ items, isCut }, nextId, { messages }) {
      const reason = items.some(({ type }) => type === 'call') ? 'tool_use' : 'end_turn'
      const message = {
        id: `msg_${nextId()}`,
        model: 'claude-sonnet-4-5',
        role: 'assistant',
        usage: { input_tokens: 3 },
      }
      return {
        opening: [{ type: 'message_start', message }],
        // A search takes two blocks.
        items: items.map((item, index) => renderItem(item, nextId(), 2 * index, messages)),
        closing: [
          { type: 'message_delta', delta: { stop_reason: isCut ? 'max_tokens' : reason }, usage: { output_tokens: 5 } },
          { type: 'message_stop' },
        ],
      }
    },
  }
}
