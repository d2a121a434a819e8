// Surveys: sends a query to every process of the cluster, and collects the replies.
//
// A query is flooded over the links between nodes, and each reply returns along the path that the query took. A survey
// therefore reaches observers and workers, and routes around a broken link. Surveys bypass the replicated log, because
// operators need them most when the cluster cannot commit anything.
import { LRUCache } from 'lru-cache'
import { BusError } from '../../core/errors.js'
import type { Coverage } from '../../core/inspection.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { Survey } from '../../core/peer-messages.js'
import type { Status } from '../../core/status.js'
import { messageOf } from '../../runtime/error-message.js'

export const surveyLimits = {
  /** How long the process that started a survey waits for the other replies, after it has computed its own reply. */
  waitMs: 5000,
  /** The maximum number of concurrent surveys that a process starts, and also the maximum number that it replies to. */
  open: 16,
  /** The number of recent surveys that a process remembers, so that it forwards each query only once. */
  remembered: 4096,
  /** The maximum size of a query or reply, in bytes. It must not exceed the default `max_payload` of NATS. */
  bytes: 1_000_000,
}

interface KnownNode {
  readonly id: NodeId
  readonly name: string
  /** False if the process is unlikely to reply. A survey does not wait for such a process. */
  readonly isRunning: boolean
}

/**
 * One process's reply to a survey. Each reply lists the processes that its sender knows, so that the process that
 * started the survey can tell whose reply is missing.
 */
interface Reply {
  readonly id: NodeId
  readonly name: string
  readonly known: readonly KnownNode[]
  /** The result of the query. Absent if the process failed to compute a result. */
  readonly value?: unknown
}

export interface Replies<Value> extends Coverage {
  readonly values: readonly Value[]
}

/**
 * Sends a query to all processes. If `earlier`, the result of a related survey, is given, the new survey does not wait
 * for the processes that failed to reply to the earlier survey.
 */
export type Ask<Question, Value> = (question: Question, earlier?: Coverage) => Promise<Replies<Value>>

interface SurveyPorts {
  readonly self: { readonly id: NodeId; readonly name: string }
  /** Returns the status of the whole node. Throws while the node is starting. */
  status(): Status
  /** Sends a query or reply to the neighbour `to`, or to all neighbours if `to` is undefined. */
  send(survey: Survey, to?: NodeId): void
  failed(reason: string): void
}

export class Surveys {
  readonly #handlers = new Map<string, (question: never) => unknown>()
  /**
   * For each recent survey, the function that handles its replies. The function collects the replies if this process
   * started the survey, and otherwise forwards them.
   */
  readonly #routes = new LRUCache<string, (reply: Survey) => void>({ max: surveyLimits.remembered })
  #asked = 0
  #asking = 0
  #answering = 0

  constructor(private readonly ports: SurveyPorts) {}

  get ownName(): string {
    return this.ports.self.name
  }

  /**
   * Registers this process's handler for one kind of survey, and returns the function that starts such a survey.
   * Queries and results must be serializable as JSON.
   */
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

  /** Handles a survey's query or reply that has arrived from the neighbour `from`. */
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

/** Returns the processes that are listed as known in `replies`, but have no reply in `present`. */
const findMissing = (replies: readonly Reply[], present: readonly Reply[]): readonly KnownNode[] => {
  const ids = new Set(present.map(({ id }) => id))
  return replies.flatMap(({ known }) => known.filter(({ id }) => !ids.has(id)))
}
