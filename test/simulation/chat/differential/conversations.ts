// One conversation for each pattern of the AI SDK's guides to chats, tools, agents and persistence. Each has the
// application's `respond`, the replies of the model, and what the user does.
import {
  type AbstractChat,
  convertToModelMessages,
  createAgentUIStream,
  createUIMessageStream,
  dynamicTool,
  experimental_createSteering,
  type FileUIPart,
  isToolUIPart,
  readUIMessageStream,
  stepCountIs,
  streamText,
  ToolLoopAgent,
  type ToolSet,
  tool,
  toUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
  validateUIMessages,
} from 'ai'
import { z } from 'zod'
import type { Item, Provider, Reply } from './stand-in.js'

/** What an application's `respond` works with. */
export interface Backend {
  readonly provider: Provider
  readonly messages: UIMessage[]
  readonly body: Readonly<Record<string, unknown>>
  readonly signal: AbortSignal
  /** A step within a tool. Rejects if the step must fail, or is stopped. */
  readonly work: () => Promise<void>
}

export type Action = (chat: AbstractChat<UIMessage>) => unknown

export interface Conversation {
  readonly history?: readonly UIMessage[]
  readonly respond?: (backend: Backend) => Promise<ReadableStream<UIMessageChunk>>
  readonly replies: readonly Reply[]
  readonly actions: readonly Action[]
  /** True if the page sends the results of tools only with its next request. */
  readonly isManual?: boolean
  /** True if a provider may refuse the user's own input. It must still accept the question after that. */
  readonly mayBeRefused?: boolean
}

export const say = (text: string): Item => ({ type: 'text', text })
const think: Item = { type: 'reasoning', text: 'Let me see.' }
const call = (name: string, input: object = { city: 'Ghent' }): Item => ({ type: 'call', name, input })
const reply = (...items: Item[]): Reply => ({ items })

export const ask =
  (text: string, ...files: FileUIPart[]): Action =>
  (chat) =>
    chat.sendMessage({ text, files })

const file = (mediaType: string, url = `data:${mediaType};base64,YmVsbA==`): FileUIPart => ({
  type: 'file',
  mediaType,
  filename: 'bell',
  url,
})

/** Decides on the open approvals, in their order. */
const decide =
  (...decisions: boolean[]): Action =>
  async (chat) => {
    const calls =
      chat.lastMessage?.parts.filter(isToolUIPart).filter(({ state }) => state === 'approval-requested') ?? []
    for (const [index, approved] of decisions.entries())
      await chat.addToolApprovalResponse({ id: calls[index]?.approval?.id ?? '', approved, reason: 'I say so.' })
  }

/** The page has a form for `confirm`, and runs `locate` in `onToolCall`, where it fails for Atlantis. */
export const browserTools = ['locate', 'confirm']

const confirm: Action = (chat) => {
  const toolCallId = chat.lastMessage?.parts.findLast(isToolUIPart)?.toolCallId ?? ''
  return chat.addToolOutput({ tool: 'confirm', toolCallId, output: 'Yes' })
}

const inputSchema = z.object({ city: z.string() })

const createTools = ({ work }: Backend) => {
  const run = (output: unknown) => async () => {
    await work()
    return output
  }
  return {
    countBells: tool({ inputSchema, execute: run({ bells: 54, tuned: null, since: new Date(0) }) }),
    readArchive: tool({ inputSchema, execute: run('bell '.repeat(40_000)) }),
    book: tool({ inputSchema, execute: run('booked') }),
    plugin: dynamicTool({ inputSchema, execute: run('plugged') }),
    locate: tool({ inputSchema, outputSchema: z.string() }),
    confirm: tool({ inputSchema, outputSchema: z.string() }),
  }
}

type Settings = Partial<Parameters<typeof streamText<ToolSet>>[0]>

const createSettings = (backend: Backend) => ({
  model: backend.provider.model,
  providerOptions: backend.provider.providerOptions,
  tools: createTools(backend) as ToolSet,
  stopWhen: stepCountIs(5),
  maxRetries: 0,
  // Every URL goes to the provider as it is.
  experimental_download: (urls: readonly unknown[]) => Promise.resolve(urls.map(() => null)),
})

const callModel = async (backend: Backend, overrides: Settings = {}) => {
  const settings = { ...createSettings(backend), toolApproval: { book: 'user-approval' }, ...overrides } as const
  const prompt = await convertToModelMessages(backend.messages, { tools: settings.tools })
  return streamText({ ...settings, prompt, abortSignal: backend.signal, onError: () => {} } as unknown as Parameters<
    typeof streamText
  >[0]).stream
}

const respondWith =
  (overrides: Settings, options: Omit<Parameters<typeof toUIMessageStream>[0], 'stream'> = {}) =>
  async (backend: Backend) =>
    toUIMessageStream({ ...options, stream: await callModel(backend, overrides) })

export const defaultRespond = respondWith({})

const message = (id: string, role: UIMessage['role'], text: string): UIMessage => ({
  id,
  role,
  parts: [{ type: 'text', text }],
})

const history = [
  message('q1', 'user', 'What is a carillon?'),
  message('a1', 'assistant', 'Bells with a keyboard.'),
  message('q2', 'user', 'How many bells?'),
  message('a2', 'assistant', 'At least 23.'),
]

const answer = reply(say('Here you are.'))
const thoughtfulAnswer = reply(think, say('Here you are.'))

const chats: Record<string, Conversation> = {
  'two questions with reasoning': {
    replies: [thoughtfulAnswer, thoughtfulAnswer],
    actions: [ask('Hello'), ask('More')],
  },
  'reasoning that the page does not get': {
    respond: respondWith({}, { sendReasoning: false }),
    replies: [answer],
    actions: [ask('Hello')],
  },
  'reasoning up to the limit of tokens': { replies: [{ items: [think], isCut: true }], actions: [ask('Hello')] },
  'metadata, usage, a request body and an own error text': {
    respond: (backend) =>
      respondWith(
        { instructions: `Be ${backend.body['tone'] ?? 'brief'}.` },
        {
          messageMetadata({ part }) {
            if (part.type === 'start') return { model: 'any' }
            return part.type === 'finish' ? { tokens: part.totalUsage.totalTokens } : undefined
          },
          onError: () => 'The bells are silent.',
        },
      )(backend),
    replies: [answer],
    actions: [(chat) => chat.sendMessage({ text: 'Hello', metadata: { from: 'form' } }, { body: { tone: 'kind' } })],
  },
  "sources from the provider's own search": {
    respond: (backend) =>
      respondWith({ tools: { web_search: backend.provider.searchTool } }, { sendSources: true })(backend),
    replies: [reply(think, { type: 'search', text: 'bells' }, say('Found.'))],
    actions: [ask('Search')],
  },
  'attached files': {
    replies: [answer],
    actions: [
      ask(
        'Look',
        file('image/png'),
        file('application/pdf'),
        file('image/png', 'https://bells.example/a.png'),
        file('image/png', 'gs://bells/a.png'),
      ),
    ],
  },
  'a CSV file': { replies: [answer], actions: [ask('Sum', file('text/csv'))], mayBeRefused: true },
  'a ZIP file': { replies: [answer], actions: [ask('Unpack', file('application/zip'))], mayBeRefused: true },
  'a recording': { replies: [answer], actions: [ask('Listen', file('audio/ogg; codecs=opus'))], mayBeRefused: true },
  'a question beyond the context': { replies: [answer], actions: [ask('bell '.repeat(40_000))], mayBeRefused: true },
  'a blank question': { replies: [answer], actions: [ask(' ')], mayBeRefused: true },
  'data parts, a source and a generated file': {
    respond: async (backend) => {
      const stream = await callModel(backend)
      return createUIMessageStream({
        async execute({ writer }) {
          writer.write({ type: 'start' })
          writer.write({ type: 'data-notice', data: 'Working', transient: true })
          writer.write({ type: 'data-tower', id: 'ghent', data: { state: 'loading' } })
          writer.write({ type: 'source-url', sourceId: 's', url: 'https://bells.example/' })
          for await (const chunk of toUIMessageStream({ stream, sendStart: false })) {
            if (chunk.type === 'finish') writer.write({ type: 'data-tower', id: 'ghent', data: { state: 'done 🔔' } })
            if (chunk.type === 'finish')
              writer.write({ type: 'file', mediaType: 'image/png', url: file('image/png').url })
            writer.write(chunk)
          }
        },
        onError: () => 'An error occurred.',
      })
    },
    replies: [answer],
    actions: [
      (chat) =>
        chat.sendMessage({
          parts: [
            { type: 'text', text: 'Draw' },
            { type: 'data-selection', data: [1] },
          ],
        }),
    ],
  },
}

const changes: Record<string, Conversation> = {
  'a regeneration': { history, replies: [thoughtfulAnswer], actions: [(chat) => chat.regenerate()] },
  'a regeneration of an earlier answer': {
    history,
    replies: [answer],
    actions: [(chat) => chat.regenerate({ messageId: 'a1' })],
  },
  'an edit': {
    history,
    replies: [thoughtfulAnswer],
    actions: [(chat) => chat.sendMessage({ text: 'And a chime?', messageId: 'q1' })],
  },
  'an edit through the list, and a regeneration': {
    history,
    replies: [answer],
    actions: [
      (chat) => {
        chat.messages = [...chat.messages.slice(0, 2), message('q2', 'user', 'How heavy?')]
        return chat.regenerate()
      },
    ],
  },
  'a shortened list, and a question': {
    history,
    replies: [answer],
    actions: [
      (chat) => {
        chat.messages = chat.messages.slice(0, 2)
        return chat.sendMessage({ text: 'How heavy?' })
      },
    ],
  },
  'a failed question that the page replaces': {
    history,
    replies: [answer],
    actions: [
      ask('bell '.repeat(40_000)),
      (chat) => {
        chat.messages = chat.messages.slice(0, chat.lastMessage?.role === 'assistant' ? -2 : -1)
        return chat.sendMessage({ text: 'How heavy?' })
      },
    ],
    mayBeRefused: true,
  },
  'reasoning after a failed question': {
    replies: [thoughtfulAnswer],
    actions: [ask('bell '.repeat(40_000)), ask('Hello')],
    mayBeRefused: true,
  },
}

const tools: Record<string, Conversation> = {
  'tools of the server in several steps': {
    replies: [reply(think, call('countBells'), call('plugin')), thoughtfulAnswer],
    actions: [ask('Count')],
  },
  'a call with invalid input, and one of an unknown tool': {
    replies: [reply(call('countBells', { city: 1 }), call('ring')), answer],
    actions: [ask('Count')],
  },
  'redacted errors of tools': {
    respond: respondWith({}, { onError: () => 'That did not work.' }),
    replies: [reply(call('countBells')), answer],
    actions: [ask('Count')],
  },
  'a call at the limit of tokens': { replies: [{ items: [call('countBells')], isCut: true }], actions: [ask('Count')] },
  'an output beyond the context': { replies: [reply(call('readArchive'))], actions: [ask('Read')], mayBeRefused: true },
  'tools of the browser': {
    replies: [reply(think, call('locate'), call('locate', { city: 'Atlantis' })), answer],
    actions: [ask('Locate')],
  },
  'a tool that the user completes': { replies: [reply(call('confirm')), answer], actions: [ask('Ask me'), confirm] },
  'a result that is sent by hand': {
    isManual: true,
    replies: [reply(call('confirm')), answer],
    actions: [ask('Ask me'), confirm, (chat) => chat.sendMessage()],
  },
  'a result that is sent with the next question': {
    isManual: true,
    replies: [reply(call('confirm'))],
    actions: [ask('Ask me'), confirm],
  },
  'an approval and a denial': {
    replies: [reply(think, call('book'), call('book', { city: 'Bruges' })), answer],
    actions: [ask('Book'), decide(true, false)],
  },
  'a signed approval': {
    respond: respondWith({ experimental_toolApprovalSecret: 'a secret of at least thirty-two bytes' }),
    replies: [reply(call('book')), answer],
    actions: [ask('Book'), decide(true)],
  },
  'an approval of an input that its schema transforms': {
    respond: (backend) => {
      const book = tool({
        inputSchema: z.object({ city: z.string().transform((city) => `${city}, Belgium`) }),
        execute: ({ city }) => backend.work().then(() => city),
      })
      return respondWith({ tools: { book } })(backend)
    },
    replies: [reply(call('book')), answer],
    actions: [ask('Book'), decide(true)],
  },
  'automatic decisions': {
    respond: respondWith({ toolApproval: { book: 'approved', countBells: 'denied' } }),
    replies: [reply(call('book'), call('countBells')), answer],
    actions: [ask('Book')],
  },
  'an approval that the user ignores': { replies: [reply(think, call('book'))], actions: [ask('Book')] },
}

const agents: Record<string, Conversation> = {
  'an agent with call options and a prepared step': {
    respond: (backend) => {
      const agent = new ToolLoopAgent({
        ...createSettings(backend),
        callOptionsSchema: z.object({ tone: z.string() }),
        prepareCall: ({ options, ...settings }) => ({ ...settings, instructions: `Be ${options.tone}.` }),
        prepareStep: ({ stepNumber }) => (stepNumber === 0 ? { activeTools: ['countBells'] } : {}),
      })
      return createAgentUIStream({
        agent,
        uiMessages: backend.messages,
        options: { tone: 'kind' },
        abortSignal: backend.signal,
      })
    },
    replies: [reply(think, call('countBells')), answer],
    actions: [ask('Count')],
  },
  'a subagent that shows its progress': {
    respond: (backend) => {
      const research = tool({
        inputSchema,
        async *execute({ city }, { abortSignal }) {
          const subagent = new ToolLoopAgent(createSettings(backend))
          const { stream } = await subagent.stream({ prompt: city, ...(abortSignal && { abortSignal }) })
          yield* readUIMessageStream({ stream: toUIMessageStream({ stream }) })
        },
        toModelOutput: ({ output }) => ({
          type: 'text',
          value: output?.parts.findLast((part) => part.type === 'text')?.text ?? 'Nothing.',
        }),
      })
      return respondWith({ tools: { research } })(backend)
    },
    replies: [reply(call('research')), reply(think, say('Ghent has 54 bells.')), answer],
    actions: [ask('Research')],
  },
  'a loop that ends with a tool without code': {
    respond: (backend) => {
      const done = tool({ inputSchema, outputSchema: z.unknown() })
      const isFirstQuestion = backend.messages.length === 1
      return respondWith({ tools: { done }, toolChoice: isFirstQuestion ? 'required' : 'auto' })(backend)
    },
    replies: [reply(call('done'))],
    actions: [ask('Finish')],
  },
  'two calls of the model in one answer, which the server names': {
    respond: async (backend) => {
      const draft = await callModel(backend)
      return createUIMessageStream({
        async execute({ writer }) {
          writer.write({ type: 'start', messageId: `server${backend.messages.length}` })
          for await (const chunk of toUIMessageStream({ stream: draft, sendStart: false, sendFinish: false }))
            writer.write(chunk)
          const stream = await callModel(backend, { instructions: 'Review the draft.' })
          writer.merge(toUIMessageStream({ stream, sendStart: false }))
        },
        onError: () => 'An error occurred.',
      })
    },
    replies: [reply(say('A draft.')), answer],
    actions: [ask('Write')],
  },
  'a steered loop': {
    respond: (backend) => {
      const steering = experimental_createSteering()
      const onStepEnd = ({ toolCalls }: { toolCalls: readonly unknown[] }): void => {
        if (toolCalls.length > 0) void steering.steer('I meant Bruges.')
      }
      return respondWith({ experimental_steering: steering, onStepEnd })(backend)
    },
    replies: [reply(call('countBells')), answer],
    actions: [ask('Count')],
  },
}

const persistence: Record<string, Conversation> = {
  "a saved chat that is validated, with the server's own ids": {
    history: history.with(1, {
      id: 'a1',
      role: 'assistant',
      parts: [
        { type: 'data-tower', data: 'Ghent' },
        { type: 'text', text: 'Bells.' },
      ],
    }),
    respond: async (backend) => {
      const options = { tools: createTools(backend) as never, dataSchemas: { tower: z.string() } }
      const messages = await validateUIMessages({ messages: backend.messages, ...options })
      let count = messages.length
      return await respondWith(
        {},
        { originalMessages: messages, generateMessageId: () => `server${count++}` },
      )({ ...backend, messages })
    },
    replies: [reply(call('countBells')), answer],
    actions: [ask('Count')],
  },
}

export const conversations: Readonly<Record<string, Conversation>> = {
  ...chats,
  ...changes,
  ...tools,
  ...agents,
  ...persistence,
}
