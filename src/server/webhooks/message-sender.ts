// Posts the messages of `--webhook-channels` while this node is the sender of webhooks: finds the tenants, runs a feed
// for each, and saves their positions. README.md has the rules.
import { patternName } from '../../core/channels/names.js'
import type { CounterValues } from '../../core/metric-names.js'
import type { OccupancyTracker } from '../../core/occupancy/tracker.js'
import type { Delivery } from '../../core/step.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { publishChange } from '../admin/confirmation.js'
import { type PageContext, type PageQuery, readPage } from '../http/read-page.js'
import { clock } from '../runtime/clock.js'
import { FairQueue } from '../runtime/fair-queue.js'
import { Endpoint, type EndpointConfig } from './endpoint.js'
import type { MessageBatch } from './message-batch.js'
import { type FeedContext, MessageFeed } from './message-feed.js'
import { readPositions, toPositionMessage } from './positions.js'

export const senderLimits = {
  /** The interval at which a node checks whether it is the sender, looks for new tenants, and saves positions. */
  checkMs: 500,
  /** How many tenants have a request in progress at the same time. */
  maxRequests: 8,
  /** The most tenants whose messages are posted. On JetStream, each stays open at the sender. */
  maxTenants: 2000,
}

export interface SenderContext extends PageContext {
  readonly config: EndpointConfig
  readonly patterns: readonly string[]
  readonly retentionMs: number
  readonly tracker: OccupancyTracker
  /** Resolves with the tenants that may have messages. */
  listTenants(): Promise<readonly string[]>
}

/** The state that this node keeps from when it becomes the cluster's one sender of webhooks until it loses that role. */
interface Term {
  readonly context: FeedContext
  readonly feeds: Map<string, MessageFeed>
  /** When the positions of all feeds were last saved. */
  renewedMs: number
}

export class MessageSender {
  readonly #timer: NodeJS.Timeout
  #term: Term | undefined
  #isUpdating = false
  #isClosed = false
  /** Why the last update has failed. */
  #failure: string | undefined
  #messages = 0
  #gaps = 0

  constructor(private readonly context: SenderContext) {
    context.tracker.offerToSend()
    this.#timer = setInterval(() => void this.#check(), senderLimits.checkMs).unref()
  }

  get isSender(): boolean {
    const { tracker } = this.context
    return !this.#isClosed && tracker.table.isCurrent(clock.now().ms) && tracker.isSender
  }

  /** The warning for `carillon doctor`. Only the log names tenants and channels, because the admin port is open. */
  get failure(): string | undefined {
    if (this.#failure) return `message webhooks fail (${this.#failure})`
    const failure = this.#term?.feeds.values().find((feed) => feed.failure)?.failure
    if (!failure) return undefined
    const advice = failure.id
      ? `the message ${failure.id} blocks all later ones of its tenant: see webhook_failed in this node's log`
      : 'check the endpoint of --webhook-url'
    return `message webhooks fail (${failure.reason}): ${advice}`
  }

  get counters(): CounterValues {
    return { webhook_messages: this.#messages, webhook_gaps: this.#gaps }
  }

  /** Aborts the current requests, and saves the positions, so that the next sender repeats only those requests. */
  close(): void {
    clearInterval(this.#timer)
    this.#isClosed = true
    // If that fails, the next sender only repeats more.
    if (this.#term) this.#savePositions(this.#term).catch(() => {})
    this.#endTerm()
  }

  #endTerm(): void {
    for (const feed of this.#term?.feeds.values() ?? []) feed.close()
    this.#term = undefined
    this.#failure = undefined
  }

  async #check(): Promise<void> {
    if (!this.isSender) return this.#endTerm()
    if (this.#isUpdating) return
    this.#isUpdating = true
    const failure = await this.#update().then(() => undefined, getErrorMessage)
    this.#isUpdating = false
    if (failure && !this.#failure) this.context.node.report({ event: 'webhook_failed', detail: { reason: failure } })
    this.#failure = failure
  }

  async #update(): Promise<void> {
    const term = this.#term ?? (await this.#beginTerm())
    if (!term) return
    await this.#savePositions(term)

    // The default tenant needs no discovery, so that its first message is not late.
    const tenants = new Set(['main', ...(await this.context.listTenants())])
    if (term !== this.#term) return
    for (const tenant of tenants.difference(term.feeds)) {
      this.#makeRoom(term, tenants)
      this.#follow(term, tenant)
    }
  }

  /** Makes room for one more feed, by closing those of tenants that have no messages any more. Throws if that fails. */
  #makeRoom({ feeds }: Term, usedTenants: ReadonlySet<string>): void {
    const { maxTenants } = senderLimits
    while (feeds.size >= maxTenants) {
      // A feed that fails may still owe the endpoint a gap.
      const idle = feeds.values().find(({ tenant, failure }) => !usedTenants.has(tenant) && !failure)
      if (!idle) throw new Error(`only the messages of ${maxTenants} tenants are posted`)
      idle.close()
      feeds.delete(idle.tenant)
    }
  }

  /** Continues from the positions of the previous sender. Resolves with undefined if this node has lost its role. */
  async #beginTerm(): Promise<Term | undefined> {
    const positions = await readPositions((query) => this.#read(query))
    if (!this.isSender) return undefined

    this.#term = { context: this.#createFeedContext(), feeds: new Map(), renewedMs: Number.NEGATIVE_INFINITY }
    for (const [tenant, position] of positions) this.#follow(this.#term, tenant, position)
    return this.#term
  }

  /** Clients that use up the node's limit on subscribers must not stop the webhooks. */
  #read(query: PageQuery): Promise<Delivery> {
    return readPage(this.context, { ...query, isInternal: true })
  }

  #createFeedContext(): FeedContext {
    const { config, patterns, node } = this.context
    const requests = new FairQueue(senderLimits.maxRequests, Number.POSITIVE_INFINITY)
    return {
      channels: [...new Set(patterns)].map(patternName),
      waitMs: this.#renewMs,
      read: (query) => this.#read(query),
      createEndpoint: () => new Endpoint(config),
      inTurn: (tenant, signal, task) => requests.run([tenant], signal, task),
      onAccepted: (tenant, batch) => this.#count(tenant, batch),
      report: (report) => node.report(report),
    }
  }

  /** A position expires like a message, and so does the cursor in it, even if its channels are quiet. */
  get #renewMs(): number {
    return Math.ceil(this.context.retentionMs / 8)
  }

  #follow({ feeds, context }: Term, tenant: string, position?: string): void {
    const feed = new MessageFeed(tenant, position, context)
    feeds.set(tenant, feed)
    void feed.run()
  }

  /** Saves the positions that have passed a batch, and renews all of them when that is due. */
  async #savePositions(term: Term): Promise<void> {
    const nowMs = clock.now().ms
    const isRenewal = nowMs - term.renewedMs >= this.#renewMs
    if (isRenewal) term.renewedMs = nowMs
    const due = [...term.feeds.values()].filter(({ hasProgress }) => hasProgress || isRenewal)
    const messages = due.flatMap(({ tenant, position }) => (position ? toPositionMessage(tenant, position) : []))
    for (const feed of due) feed.hasProgress = false
    if (messages.length === 0) return

    const outcome = await publishChange(this.context.node, messages)
    if (outcome.ok) return
    term.renewedMs = Number.NEGATIVE_INFINITY
    throw new Error(`the position cannot be saved: ${outcome.reason}`)
  }

  #count(tenant: string, { messages, gap }: MessageBatch): void {
    this.#messages += messages.length
    if (!gap || gap === 'no_position') return
    this.#gaps++
    this.context.node.report({ event: 'webhook_gap', detail: { tenant, reason: gap } })
  }
}
