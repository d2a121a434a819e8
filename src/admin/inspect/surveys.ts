// Asks every process of the cluster one question, and collects the replies.
//
// A question is flooded over the links between nodes, and each reply returns along the path that the question took. So
// it reaches observers and workers, and gets around a broken link. It does not enter the log, because operators need
// answers most when the cluster cannot commit anything.
import { LRUCache } from 'lru-cache'
import { BusError } from '../../core/errors.js'
import type { Coverage } from '../../core/inspection.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { Survey } from '../../core/peer-messages.js'
import type { Status } from '../../core/status.js'
import { messageOf } from '../../runtime/error-message.js'

export const surveyLimits = {
  /** How long the asking process waits for the other replies after it has computed its own. */
  waitMs: 5000,
  /** The number of questions that one process asks at a time, and that it works on at a time. */
  open: 16,
  /** The number of questions that a process remembers, so that it passes each on only once. */
  remembered: 4096,
  /** The size of a question or reply, which must fit the default `max_payload` of NATS. */
  bytes: 1_000_000,
}

interface KnownNode {
  readonly id: NodeId
  readonly name: string
  /** False if a reply is unlikely, so that nobody waits for it. */
  readonly isRunning: boolean
}

/** Each reply names the processes that its sender knows. Together they tell the asker whose reply is missing. */
interface Reply {
  readonly id: NodeId
  readonly name: string
  readonly known: readonly KnownNode[]
  /** Missing if the process could not answer. */
  readonly value?: unknown
}

export interface Replies<Value> extends Coverage {
  readonly values: readonly Value[]
}

/** Asks all processes. It does not wait for those that `earlier`, the result of a related question, found missing. */
export type Ask<Question, Value> = (question: Question, earlier?: Coverage) => Promise<Replies<Value>>

interface SurveyPorts {
  readonly self: { readonly id: NodeId; readonly name: string }
  /** Returns the state of the whole node. It throws while the node is starting. */
  status(): Status
  /** Sends to one neighbour, or else to all. */
  send(survey: Survey, to?: NodeId): void
  failed(reason: string): void
}

export class Surveys {
  readonly #handlers = new Map<string, (question: never) => unknown>()
  /** For each recent question, the function that takes its replies: it collects them, or passes them on. */
  readonly #routes = new LRUCache<string, (reply: Survey) => void>({ max: surveyLimits.remembered })
  #asked = 0
  #asking = 0
  #answering = 0

  constructor(private readonly ports: SurveyPorts) {}

  get ownName(): string {
    return this.ports.self.name
  }

  /** Registers how this process answers one kind of question. Questions and answers must survive JSON. */
  define<Question, Value>(kind: string, answer: (question: Question) => Value | Promise<Value>): Ask<Question, Value> {
    this.#handlers.set(kind, answer)
    return async (question, earlier) => {
      if (this.#asking >= surveyLimits.open)
        throw new BusError('too_many_requests', 'this node is busy with other admin queries: retry later')
      this.#asking++
      const replies = await this.#ask(JSON.stringify({ kind, question }), earlier?.missing ?? []).finally(() => {
        this.#asking--
      })
      const answers = replies.filter(({ value }) => value !== undefined).sort((a, b) => (a.name < b.name ? -1 : 1))
      const missing = new Set(findMissing(replies, answers).map(({ name }) => name))
      const values = answers.map(({ value }) => value as Value)
      return { answered: answers.map(({ name }) => name), missing: [...missing].sort(), values }
    }
  }

  #ask(text: string, hopeless: readonly string[]): Promise<readonly Reply[]> {
    return new Promise((resolve) => {
      const own = this.#describeSelf()
      const replies: Reply[] = []
      const question = { type: 'survey', asker: own.id, number: ++this.#asked, isReply: false, text } as const
      const finish = (): void => {
        clearTimeout(timer)
        this.#routes.delete(keyOf(question))
        resolve([own, ...replies])
      }
      let timer: NodeJS.Timeout | undefined
      this.#spread(question, (reply) => {
        replies.push(JSON.parse(reply.text))
        if (replies.at(-1)?.id === own.id) timer = setTimeout(finish, surveyLimits.waitMs).unref()
        const isAwaited = ({ name, isRunning }: KnownNode): boolean =>
          isRunning && (name === own.name || !hopeless.includes(name))
        if (!findMissing([own, ...replies], replies).some(isAwaited)) finish()
      })
    })
  }

  /** Takes a question or a reply from the neighbour `from`. */
  receive(from: NodeId, survey: Survey): void {
    const route = this.#routes.get(keyOf(survey))
    try {
      if (survey.isReply) route?.(survey)
      else if (!route && survey.asker !== this.ports.self.id)
        this.#spread(survey, (reply) => this.ports.send(reply, from))
    } catch (error) {
      this.ports.failed(messageOf(error))
    }
  }

  #spread(question: Survey, route: (reply: Survey) => void): void {
    this.#routes.set(keyOf(question), route)
    this.ports.send(question)
    this.#answer(question.text)
      .catch((error) => this.ports.failed(messageOf(error)))
      .then((text) => route({ ...question, isReply: true, text: text ?? JSON.stringify(this.#describeSelf()) }))
      .catch((error) => this.ports.failed(messageOf(error)))
  }

  async #answer(text: string): Promise<string> {
    try {
      if (this.#answering++ >= surveyLimits.open) throw new Error('too many concurrent admin queries')
      const { kind, question } = JSON.parse(text)
      const value = await this.#handlers.get(kind)?.(question as never)
      const reply = JSON.stringify({ ...this.#describeSelf(), value })
      if (Buffer.byteLength(reply) > surveyLimits.bytes) throw new Error('the response is too large: lower the limit')
      return reply
    } finally {
      this.#answering--
    }
  }

  #describeSelf(): Reply {
    const { id, name } = this.ports.self
    const { name: node, members, observers = [], workers = [] } = this.ports.status()
    const present = members.filter(({ state }) => state !== 'left')
    const known = [
      { id, name, isRunning: true },
      ...present.map(({ id, name, state }) => ({ id, name, isRunning: state === 'alive' || state === 'partitioned' })),
      ...observers.map(({ id, name }) => ({ id, name, isRunning: true })),
      ...workers.map(({ id, name }) => ({ id, name: `${node} ${name}`, isRunning: true })),
    ]
    return { id, name, known }
  }
}

const keyOf = ({ asker, number }: Survey): string => `${asker} ${number}`

/** Returns the processes that these replies know of, except those in `present`. */
const findMissing = (replies: readonly Reply[], present: readonly Reply[]): readonly KnownNode[] => {
  const ids = new Set(present.map(({ id }) => id))
  return replies.flatMap(({ known }) => known.filter(({ id }) => !ids.has(id)))
}
