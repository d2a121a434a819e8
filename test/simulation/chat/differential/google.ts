// Google's package with Gemini 3, and a stand-in for its API.
import { createGoogleGenerativeAI } from '@ai-sdk/google'
import { type CreateProvider, type Events, halve, type Item, type Json } from './stand-in.js'

const toEvent = (parts: readonly object[], fields = {}) => ({
  candidates: [{ content: { role: 'model', parts }, ...fields }],
})

const renderItem = (item: Item, id: number): Events['items'][number] => {
  const thoughtSignature = `signature${id}`
  if (item.type === 'call') {
    const functionCall = { id: `call${id}`, name: item.name, args: item.input }
    return [[toEvent([{ functionCall, thoughtSignature }])], []]
  }
  if (item.type === 'search') {
    const groundingChunks = [{ web: { uri: 'https://bells.example/', title: 'Bells' } }]
    return [[toEvent([], { groundingMetadata: { webSearchQueries: [item.text], groundingChunks } })], []]
  }
  const [first, second] = halve(item.text)
  if (item.type === 'reasoning')
    return [[toEvent([{ text: first, thought: true }])], [toEvent([{ text: second, thought: true }])]]
  return [[toEvent([{ text: first }])], [toEvent([{ text: second, thoughtSignature }])]]
}

const count = (content: Json, field: string): number => content?.parts.filter((part: Json) => field in part).length ?? 0

const findRefusal = (content: Json, index: number, contents: Json[]): string | undefined => {
  const { parts } = content
  if (parts.length === 0) return 'a content has no parts'
  for (const { inlineData } of parts) {
    const isSupported = !inlineData || /^(image|audio|video|text)\/|^application\/pdf$/.test(inlineData.mimeType)
    if (!isSupported) return `the media type ${inlineData.mimeType} is not supported`
  }
  if (count(content, 'functionCall') !== count(contents[index + 1], 'functionResponse'))
    return 'function calls and the responses in the next content do not match'

  // Signatures are checked only since the user's last text.
  const isCurrentTurn = !contents.slice(index).some((each) => each.role === 'user' && count(each, 'text') > 0)
  const firstCall = parts.find((part: Json) => 'functionCall' in part)
  return isCurrentTurn && firstCall && !firstCall.thoughtSignature ? 'a function call lacks its signature' : undefined
}

export const createGoogle: CreateProvider = (fetch) => {
  const google = createGoogleGenerativeAI({ apiKey: 'none', fetch })
  const usageMetadata = { promptTokenCount: 3, candidatesTokenCount: 5, totalTokenCount: 8 }
  return {
    model: google('gemini-3-pro-preview'),
    providerOptions: { google: { thinkingConfig: { includeThoughts: true } } },
    searchTool: google.tools.googleSearch({}) as never,
    errorEvent: undefined,
    findRefusal: ({ contents }) => contents.map(findRefusal).find(Boolean),
    render: ({ items, isCut }, nextId) => ({
      opening: [],
      items: items.map((item) => renderItem(item, nextId())),
      closing: [{ ...toEvent([], { finishReason: isCut ? 'MAX_TOKENS' : 'STOP' }), usageMetadata }],
    }),
  }
}
