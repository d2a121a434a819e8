// Surveys: sends a query to every process of the cluster, and collects the replies.
//
// A query is flooded over the links between nodes, and each reply returns along the path that the query took. A survey
// therefore reaches observers and workers, and routes around a broken link. Surveys bypass the replicated log, because
// operators need them most when the cluster cannot commit anything.
import { LRUCache } from 'lru-cache'
import {
  type ClusterReport,
  describeCluster,
  findMissing,
  findServingMs,
  type KnownNode,
} from '../../../core/coverage.js'
import type { NodeId } from '../../../core/log/node-id.js'
import type { Survey } from '../../../core/peer-messages.js'
import type { Status } from '../../../core/status.js'
import { getErrorMessage } from '../../../shared/error-message.js'
import { NodeError } from '../../../shared/errors.js'
import type { Coverage } from '../../../shared/inspection.js'

export const surveyLimits = {
  /**
   * How long a process that has sent a query to all other processes waits for their replies, counted from when its own
   * result is ready.
   */
  waitMs: 5000,
  /**
   * The limit on concurrent surveys. It applies separately to the surveys that a process starts and to those that it
   * replies to.
   */
  maxOpen: 16,
  /**
   * How many recent surveys a process remembers. Queries are flooded between the nodes, and remembering them lets a
   * process forward each only once.
   */
  maxRemembered: 4096,
  /** The maximum size of a query or reply, in bytes. It must not exceed the default `max_payload` of NATS. */
  maxBytes: 1_000_000,
}

/** One process's reply to a survey. */
interface Reply extends ClusterReport {
  /** The result of the query. Absent if the process failed to compute a result. */
  readonly value?: unknown
}

export interface Replies<Value> extends Coverage {
  readonly values: readonly Value[]
  /** For how much longer each process in `missing` may serve users, which is Infinity if that is unknown. */
  readonly servingMs: ReadonlyMap<string, number>
}

/**
 * Sends a query to all processes of the cluster. `earlier` is the optional result of a previous, related query:
 * processes that did not reply to that query are not waited for again.
 */
export type StartSurvey<Query, Value> = (query: Query, earlier?: Coverage) => Promise<Replies<Value>>

interface SurveyPorts {
  readonly self: { readonly id: NodeId; readonly name: string }
  /** Returns the status of the whole node. Throws while the node is starting. */
  status(): Status
  /** Sends a query or reply to the neighbour `to`, or to all neighbours if `to` is undefined. */
  send(survey: Survey, to?: NodeId): void
  onFailure(reason: string): void
}

export class Surveys {
  readonly #cheapKinds = new Set<string>()
  readonly #handlers = new Map<string, (query: never) => unknown>()
  /**
   * The reply handler of each recent survey. If this process started the survey, the handler collects the replies.
   * Otherwise it forwards them towards the process that did.
   */
  readonly #routes = new LRUCache<string, (reply: Survey) => void>({ max: surveyLimits.maxRemembered })
  #lastNumber = 0
  #openSurveys = 0
  #runningHandlers = 0

  constructor(private readonly ports: SurveyPorts) {}

  get ownName(): string {
    return this.ports.self.name
  }

  /**
   * Registers this process's handler for one kind of survey, and returns the function that starts such a survey.
   * Queries and results must be serializable as JSON. If `isCheap` is true, the limit `surveyLimits.maxOpen` does not
   * apply to replying to surveys of this kind.
   */
  define<Query, Value>(
    kind: string,
    handler: (query: Query) => Value | Promise<Value>,
    isCheap = false,
  ): StartSurvey<Query, Value> {
    this.#handlers.set(kind, handler)
    if (isCheap) this.#cheapKinds.add(kind)
    return async (query, earlier) => {
      if (this.#openSurveys >= surveyLimits.maxOpen)
        throw new NodeError('too_many_requests', 'this node is busy with other admin queries: retry later')
      this.#openSurveys++
      const replies = await this.#collectReplies(
        JSON.stringify({ kind, question: query }),
        earlier?.missing ?? [],
      ).finally(() => {
        this.#openSurveys--
      })

      const successful = replies.filter(({ value }) => value !== undefined).sort((a, b) => (a.name < b.name ? -1 : 1))
      const servingMs = findServingMs(replies, successful)
      const values = successful.map(({ value }) => value as Value)
      return { answered: successful.map(({ name }) => name), missing: [...servingMs.keys()].sort(), values, servingMs }
    }
  }

  /**
   * Sends a query to all processes, and collects their replies. Resolves once every running process has replied, or
   * `waitMs` after this process's own reply. It does not wait for the processes named in `notAwaited`.
   */
  #collectReplies(text: string, notAwaited: readonly string[]): Promise<readonly Reply[]> {
    return new Promise((resolve) => {
      const own = this.#describeSelf()
      const replies: Reply[] = []
      this.#lastNumber++
      const query = { type: 'survey', asker: own.id, number: this.#lastNumber, isReply: false, text } as const
      const finish = (): void => {
        clearTimeout(timer)
        this.#routes.delete(keyOf(query))
        resolve([own, ...replies])
      }
      let timer: NodeJS.Timeout | undefined
      this.#flood(query, (reply) => {
        const received: Reply = JSON.parse(reply.text)
        replies.push(received)
        if (received.id === own.id) timer = setTimeout(finish, surveyLimits.waitMs).unref()
        const isAwaited = ({ name, isRunning }: KnownNode): boolean =>
          isRunning && (name === own.name || !notAwaited.includes(name))
        if (!findMissing([own, ...replies], replies).some(isAwaited)) finish()
      })
    })
  }

  /**
   * Handles a frame of a survey that the directly connected peer `from` has sent. The frame is either the query or a
   * reply.
   */
  receive(from: NodeId, survey: Survey): void {
    const route = this.#routes.get(keyOf(survey))
    try {
      if (survey.isReply) route?.(survey)
      else if (!route && survey.asker !== this.ports.self.id)
        this.#flood(survey, (reply) => this.ports.send(reply, from))
    } catch (error) {
      this.ports.onFailure(getErrorMessage(error))
    }
  }

  /**
   * Forwards a query to all neighbours, and replies to it. `route` receives this process's reply and all that arrive
   * later. If the handler fails, the reply has no value.
   */
  #flood(query: Survey, route: (reply: Survey) => void): void {
    this.#routes.set(keyOf(query), route)
    this.ports.send(query)
    this.#runHandler(query.text)
      .catch((error) => this.ports.onFailure(getErrorMessage(error)))
      .then((text) => route({ ...query, isReply: true, text: text ?? JSON.stringify(this.#describeSelf()) }))
      .catch((error) => this.ports.onFailure(getErrorMessage(error)))
  }

  /**
   * Runs the handler of a query, and returns the reply as JSON. Rejects if too many queries are running, or if the
   * reply is too large.
   */
  async #runHandler(text: string): Promise<string> {
    const { kind, question: query } = JSON.parse(text)
    const cost = this.#cheapKinds.has(kind) ? 0 : 1
    this.#runningHandlers += cost
    try {
      if (cost > 0 && this.#runningHandlers > surveyLimits.maxOpen) throw new Error('too many concurrent admin queries')
      const value = await this.#handlers.get(kind)?.(query as never)
      const reply = JSON.stringify({ ...this.#describeSelf(), value })
      if (Buffer.byteLength(reply) > surveyLimits.maxBytes)
        throw new Error('the response is too large: lower the limit')
      return reply
    } finally {
      this.#runningHandlers -= cost
    }
  }

  /** Returns a reply without a value: this process's id and name, and all processes that it knows. */
  #describeSelf(): Reply {
    return describeCluster(this.ports.self, this.ports.status())
  }
}

const keyOf = ({ asker, number }: Survey): string => `${asker} ${number}`
