// One page load of the chat in a tab, with the SDK's real `Chat` class.

import { Chat as ReactChat } from '@ai-sdk/react'
import {
  AbstractChat,
  type ChatInit,
  type ChatState,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  lastAssistantMessageIsCompleteWithToolCalls,
  type UIMessage,
} from 'ai'
import type { CarillonChatTransport } from '../../../src/sdk/ai-sdk/index.js'
import { getTurn } from '../../../src/sdk/ai-sdk/messages.js'
import { logUniform } from '../../support/log-uniform.js'
import { Process } from '../clock.js'
import { textOf, wordsIn } from './checker.js'
import type { Site } from './site.js'

/** The chat of Vue and Svelte, whose state is changed in place. It comes from `ai`, while React's has its own copy. */
export class MutableChat extends AbstractChat<UIMessage> {
  constructor({ messages = [], ...init }: ChatInit<UIMessage>) {
    const state: ChatState<UIMessage> = {
      status: 'ready',
      error: undefined,
      messages,
      pushMessage: (message) => void state.messages.push(message),
      popMessage: () => void state.messages.pop(),
      replaceMessage: (index, message) => void state.messages.splice(index, 1, { ...message }),
      snapshot: (value) => value,
    }
    super({ ...init, state })
  }
}

export class Page {
  readonly process: Process
  readonly transport: CarillonChatTransport
  readonly chat: AbstractChat<UIMessage>
  /** The words of the questions that this page has sent, and that it has not got back through `onUnsent`. */
  readonly questions = new Set<string>()
  /** The tool calls for which this page has a decision or an output. */
  readonly results = new Set<string>()
  /** The number of POSTs that the route has accepted, and has told this page so. */
  accepted = 0
  /** True once the user has stopped a response or has left the page, which ends the SDK's request early. */
  hasInterrupted = false
  unfollow = (): void => {}
  /** The assistant's message of the latest turn that this page has begun. */
  #ownMessageId: string | undefined
  #ownTurn: string | undefined
  /** The number of the SDK's requests that are in progress. */
  #requests = 0

  constructor(
    private readonly site: Site,
    name: string,
    /** What the server has rendered into the page. It may be outdated by the time the page runs. */
    messages: UIMessage[],
  ) {
    const { checker, clock, nodes, prng, subject } = site
    this.process = new Process(name)
    this.transport = new subject.CarillonChatTransport({
      bus: nodes.connect(this.process),
      fetch: (url, init) => this.#fetch(url, init),
      onUnsent: (message) => {
        for (const word of wordsIn(textOf(message))) this.questions.delete(word)
      },
    })

    const Chat = prng.chance(0.5) ? MutableChat : (ReactChat as unknown as typeof MutableChat)
    this.chat = new Chat({
      id: 'chat',
      messages,
      transport: {
        sendMessages: (request) => {
          this.#requests++
          checker.asked(request.messages)
          return this.transport.sendMessages(request)
        },
        reconnectToStream: () => this.transport.reconnectToStream(),
      },
      sendAutomaticallyWhen: (state) =>
        lastAssistantMessageIsCompleteWithApprovalResponses(state) ||
        lastAssistantMessageIsCompleteWithToolCalls(state),
      onToolCall: ({ toolCall: { toolName, toolCallId } }) => {
        if (toolName !== 'locate') return
        checker.ranInBrowser(toolCallId)
        void clock.sleep(logUniform(prng, 1, 3000)).then(() => {
          this.results.add(toolCallId)
          return this.chat.addToolOutput({ tool: toolName, toolCallId, output: 'Ghent' })
        })
      },
      onFinish: ({ message, isAbort, isError }) => {
        this.#requests--
        // While another request is in progress, the one that has ended need not be the one that reads the turn.
        if (isAbort && this.#requests === 0) this.#checkAbort(message.id)
        if (!isAbort && !isError)
          checker.expect(checker.everComplete.has(message.id), 'ended before the save', message.id)
      },
      onError: (error) => checker.expect(error.name === 'ChatError', 'unexpected error', `${error.stack}`),
    })
    this.act(() => this.follow())
  }

  /** The SDK must read its own turn to the end, or it would not run the turn's browser tools. */
  #checkAbort(messageId: string): void {
    const { checker, database } = this.site
    const turn = getTurn(database.messages.find(({ id }) => id === messageId))
    const record = turn?.status === 'running' ? checker.turns.get(turn.id) : undefined
    if (!record || record.id !== this.#ownTurn) return
    checker.expect(this.hasInterrupted || record.isOverridden, 'own turn abandoned', this.process.name)
  }

  follow(): void {
    this.unfollow = this.transport.follow(this.chat)
  }

  /** Does something in this page's process. */
  act(action: () => unknown, delayMs = 0): void {
    this.site.clock.after(delayMs, this.process, action)
  }

  async #fetch(url: string, init: RequestInit): Promise<Response> {
    if (init.method !== 'POST') return await this.site.fetch(url, init)
    const { change } = JSON.parse(String(init.body))
    const isAutomatic = change.type === 'continue' && change.results.length === 0
    const isOwn = this.chat.messages.some(({ id }) => id === this.#ownMessageId)
    this.site.checker.expect(!isAutomatic || isOwn, 'sent automatically by another tab', this.process.name)

    const response = await this.site.fetch(url, init)
    if (!response.ok) return response
    const text = await response.text()
    const { message } = JSON.parse(text)
    this.#ownMessageId = message.id
    this.#ownTurn = getTurn(message)?.id
    this.accepted++
    return new Response(text)
  }
}
