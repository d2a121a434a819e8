// Runs one conversation on one side in virtual time, with at most one fault, and then asks one more question.
import {
  type ChatInit,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  lastAssistantMessageIsCompleteWithToolCalls,
  type UIMessage,
} from 'ai'
import { turnPartType } from '../../../../src/sdk/ai-sdk/messages.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { Clock } from '../../clock.js'
import { MutableChat } from '../page.js'
import { type Action, ask, type Conversation, defaultRespond, say } from './conversations.js'
import type { Application, Chat, Side } from './sides.js'
import { type CreateProvider, type Json, type Reply, StandIn } from './stand-in.js'

export const faultTypes = ['stop', 'failure', 'reload'] as const

/** The steps are the moment before each reply of the model, the middle of each item of a reply, and each run of a tool. */
export interface Fault {
  readonly type: (typeof faultTypes)[number]
  readonly step: number
}

export interface Result {
  /** What must be equal on both sides. */
  readonly observed: {
    /** What the page shows just before the fault, and after each action. */
    readonly pages: Json[]
    /** The page's calls of `onData` and `onToolCall`. */
    readonly callbacks: Json[]
    /** What the provider receives. */
    readonly requests: Json[]
  }
  readonly steps: number
  readonly refusals: readonly string[]
  readonly answersLastQuestion: boolean
}

/** Longer than any delay of the simulated nodes. */
const quietMs = 10_000

const lastAnswer = 'That is all.'

export const runConversation = async (
  createSide: (app: Application) => Side,
  createProvider: CreateProvider,
  conversation: Conversation,
  fault?: Fault,
): Promise<Result> => {
  const clock = new Clock()
  const restore = clock.install(new Prng('random').next)
  try {
    return await new Run(clock, createSide, createProvider, conversation, fault).play()
  } finally {
    restore()
  }
}

class Run {
  readonly #standIn: StandIn
  readonly #side: Side
  readonly #replies: Reply[]
  readonly #pages: Json[] = []
  readonly #callbacks: Json[] = []
  #steps = 0
  #hasHadFault = false
  #isLastQuestion = false
  /** The end of the queue of steps. Parallel tools take theirs in turn, so that both sides have the same order. */
  #lastStep: Promise<unknown> = Promise.resolve()

  constructor(
    private readonly clock: Clock,
    createSide: (app: Application) => Side,
    createProvider: CreateProvider,
    private readonly conversation: Conversation,
    private readonly fault: Fault | undefined,
  ) {
    const { history = [], respond = defaultRespond, replies } = conversation
    this.#replies = [...replies]
    const nextReply = (): Reply => this.#replies.shift() ?? { items: [say(lastAnswer)] }
    this.#standIn = new StandIn(createProvider, nextReply, (signal) => this.#step(signal))
    this.#side = createSide({
      clock,
      history,
      createChat: (init) => this.#createChat(init),
      respond: (messages, body, signal) => {
        const work = async (): Promise<void> => {
          if (await this.#step(signal)) throw new Error('the tool has failed')
        }
        return respond({ provider: this.#standIn.provider, messages, body, signal, work })
      },
    })
  }

  async play(): Promise<Result> {
    // The clock waits for promises only after an event, and the first load sets no timer.
    this.clock.after(0, this.clock.world, () => {})
    await this.#settle()
    for (const action of this.conversation.actions) if (!this.#hasHadFault) await this.#act(action)

    this.#isLastQuestion = true
    this.#replies.length = 0
    await this.#act(ask('Anything else?'))

    const { requests, refusals } = this.#standIn
    const { status, lastMessage } = this.#side.chat
    return {
      observed: { pages: this.#pages, callbacks: this.#callbacks, requests },
      steps: this.#steps,
      refusals,
      answersLastQuestion: status === 'ready' && JSON.stringify(lastMessage).includes(lastAnswer),
    }
  }

  #createChat(init: ChatInit<UIMessage>): Chat {
    const chat: Chat = new MutableChat({
      ...init,
      id: 'chat',
      sendAutomaticallyWhen: (state) =>
        !this.conversation.isManual &&
        (lastAssistantMessageIsCompleteWithApprovalResponses(state) ||
          lastAssistantMessageIsCompleteWithToolCalls(state)),
      onData: (part) => this.#callbacks.push(normalize(part)),
      onToolCall: ({ toolCall }) => {
        this.#callbacks.push(normalize(toolCall))
        if (toolCall.toolName !== 'locate') return
        const call = { tool: 'locate', toolCallId: toolCall.toolCallId }
        const isFound = Object(toolCall.input).city !== 'Atlantis'
        void chat.addToolOutput(
          isFound ? { ...call, output: '51 N' } : { ...call, state: 'output-error', errorText: 'Sunk.' },
        )
      },
    })
    return chat
  }

  async #act(action: Action): Promise<void> {
    const before = JSON.parse(JSON.stringify(this.#side.chat.messages))
    this.clock.after(0, this.clock.world, () => action(this.#side.chat))
    await this.#settle()
    this.#side.onSettled(before)
    this.#notePage()
  }

  /** Waits until nothing happens any more. */
  async #settle(): Promise<void> {
    const isIdle = (): boolean => !this.#side.isResponding && ['ready', 'error'].includes(this.#side.chat.status)
    await this.clock.pass(quietMs)
    await this.clock.pass(10 * quietMs, isIdle)
    await this.clock.pass(quietMs)
  }

  #notePage(): void {
    const { messages, status, error } = this.#side.chat
    this.#pages.push({ status, error: error?.message, messages: messages.flatMap(normalizeMessage) })
  }

  #step(signal: AbortSignal | null | undefined): Promise<boolean> {
    const step = this.#lastStep.then(() => this.#takeStep(signal))
    this.#lastStep = step.catch(() => {})
    return step
  }

  async #takeStep(signal: AbortSignal | null | undefined): Promise<boolean> {
    const { clock, fault } = this
    signal?.throwIfAborted()
    if (this.#isLastQuestion) return false
    const isFaultStep = this.#steps++ === fault?.step
    await clock.sleep(isFaultStep ? quietMs : 1)
    if (!isFaultStep) return false

    this.#hasHadFault = true
    this.#notePage()
    if (fault?.type === 'failure') return true
    if (fault?.type === 'stop') this.#side.stop()
    else this.#side.reload()
    await clock.sleep(quietMs)
    signal?.throwIfAborted()
    return false
  }
}

/** Returns a value as JSON has it, without the ids that the SDK chooses at random. */
const normalize = (value: unknown): Json =>
  JSON.parse(JSON.stringify(value), (key, field) => {
    if (key === 'approval') return { ...field, id: 'random', signature: field.signature && 'random' }
    if (field?.type === 'steering-message') return { ...field, id: 'random' }
    return key === 'sourceId' ? 'random' : field
  })

/** Leaves out what no page renders: ids, the part for the turn, a step that has only begun, and an empty answer. */
const normalizeMessage = ({ id: _, ...message }: UIMessage): Json[] => {
  const parts = message.parts.filter(({ type }) => type !== turnPartType)
  while (parts.at(-1)?.type === 'step-start') parts.pop()
  return parts.length === 0 ? [] : [normalize({ ...message, parts })]
}
