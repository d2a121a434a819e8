// OpenAI's package with GPT-5, and a stand-in for the Responses API. That API stores the items of a finished response,
// and later requests refer to them by id.
import { createOpenAI } from '@ai-sdk/openai'
import { type CreateProvider, type Events, halve, type Item, type Json } from './stand-in.js'

const usage = { input_tokens: 3, output_tokens: 5 }

const prefixes = { reasoning: 'rs', text: 'msg', call: 'fc', search: 'ws' }

const renderItem = (item: Item, id: string, output_index: number): Events['items'][number] => {
  const event = (type: string, fields: object) => ({ type: `response.${type}`, output_index, item_id: id, ...fields })
  const added = (fields: object) => event('output_item.added', { item: { id, ...fields } })
  const done = (fields: object) => event('output_item.done', { item: { id, status: 'completed', ...fields } })
  const [first, second] = halve(item.type === 'call' ? JSON.stringify(item.input) : item.text)

  switch (item.type) {
    case 'text': {
      const delta = (delta: string) => event('output_text.delta', { delta })
      return [
        [added({ type: 'message' }), delta(first)],
        [delta(second), done({ type: 'message' })],
      ]
    }
    case 'reasoning': {
      const summary = (type: string, fields = {}) => event(`reasoning_summary_${type}`, { summary_index: 0, ...fields })
      return [
        [added({ type: 'reasoning' }), summary('part.added'), summary('text.delta', { delta: first })],
        [summary('text.delta', { delta: second }), summary('part.done'), done({ type: 'reasoning' })],
      ]
    }
    case 'call': {
      const call = { type: 'function_call', call_id: `call_${id}`, name: item.name }
      const delta = (delta: string) => event('function_call_arguments.delta', { delta })
      return [
        [added({ ...call, arguments: '' }), delta(first)],
        [delta(second), done({ ...call, arguments: first + second })],
      ]
    }
    case 'search': {
      const action = { type: 'search', query: item.text }
      return [[added({ type: 'web_search_call', status: 'in_progress' })], [done({ type: 'web_search_call', action })]]
    }
  }
}

export const createOpenAi: CreateProvider = (fetch) => {
  const openai = createOpenAI({ apiKey: 'none', fetch })
  /** The ids of each stored response's items. */
  const stored: string[][] = []

  const findBrokenReference = ({ id }: Json, index: number, input: Json[]): string | undefined => {
    if (id === undefined) return undefined
    const ids = stored.find((each) => each.includes(id))
    if (!ids) return `item ${id} was not found`
    const position = ids.indexOf(id)
    const hasNext = position + 1 < ids.length && input[index + 1] !== undefined && input[index + 1].role !== 'user'
    if (id.startsWith('rs') && !hasNext) return `reasoning ${id} lacks its following item`
    const previous = ids[position - 1]
    const lacksReasoning = previous?.startsWith('rs') && input[index - 1]?.id !== previous
    return lacksReasoning ? `item ${id} lacks its reasoning` : undefined
  }

  const findUnpairedCall = (input: Json[]): string | undefined => {
    const getCallId = (item: Json) => (item.id?.startsWith('fc') ? `call_${item.id}` : item.call_id)
    const isOutput = ({ type }: Json): boolean => type === 'function_call_output'
    const calls = input.filter((item) => !isOutput(item)).flatMap((item) => getCallId(item) ?? [])
    const outputs = input.filter(isOutput).map(getCallId)
    return calls.sort().join() === outputs.sort().join() ? undefined : 'function calls and their outputs do not match'
  }

  return {
    model: openai('gpt-5'),
    providerOptions: { openai: { reasoningSummary: 'auto' } },
    searchTool: openai.tools.webSearch({}) as never,
    errorEvent: {
      type: 'error',
      sequence_number: 1,
      error: { type: 'server_error', code: 'server_error', message: 'overloaded' },
    },
    findRefusal: ({ input }) => input.map(findBrokenReference).find(Boolean) ?? findUnpairedCall(input),
    render({ items, isCut }, nextId) {
      const ids = items.map(({ type }) => `${prefixes[type]}_${nextId()}`)
      const incomplete = {
        type: 'response.incomplete',
        response: { usage, incomplete_details: { reason: 'max_output_tokens' } },
      }
      return {
        opening: [{ type: 'response.created', response: { id: `resp_${nextId()}`, created_at: 1, model: 'gpt-5' } }],
        items: items.map((item, index) => renderItem(item, ids[index] as string, index)),
        closing: [isCut ? incomplete : { type: 'response.completed', response: { usage } }],
        onComplete: () => stored.push(ids),
      }
    },
  }
}
