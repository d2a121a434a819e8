// Records the view that each node reports during a `carillon verify` run.

import type { Status } from '../../core/status.js'
import { RefusedError } from '../../sdk/client/core/errors.js'
import { requestNode } from '../../sdk/client/direct-request.js'
import type { ViewEvent } from './checker/history.js'
import { type RunContext, sleep, type VerifiedNode } from './context.js'

const pollIntervalMs = 150
const timeoutMs = 1000
/**
 * The prefix of the view id that is recorded for a node that is not up to date with one of its JetStream streams. The
 * node's name follows the prefix. Nodes agree only if they report the same view id, so such a node agrees with no other
 * node.
 */
const interrupted = 'interrupted at '

/** The view that a node reports. */
type ReportedView = Pick<ViewEvent, 'view' | 'members' | 'ready'>

const noResponse: ReportedView = { view: '', members: [], ready: false }

const isSameView = (a: ReportedView, b: ReportedView): boolean =>
  a.view === b.view && a.ready === b.ready && a.members.join() === b.members.join()

/** Polls each node for its view, and records every change. */
export class ViewMonitor {
  /** The latest membership view that each node has reported, by node name, with the time of the request. */
  readonly #reported = new Map<string, ReportedView & { readonly requestedMs: number }>()
  #stopped = false
  #running: Promise<unknown> = Promise.resolve()
  /** True if the nodes do not allow access to their status. */
  isRefused = false

  constructor(private readonly context: RunContext) {}

  start(): void {
    this.#running = Promise.all(this.context.targets.map((target) => this.#watch(target)))
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#running
  }

  /**
   * Waits until all nodes report, after this call, that they are ready and agree on the cluster's membership. Returns
   * undefined on success. Returns a description of the problem if `withinMs` passes first, or if the callback
   * `findProblem` returns one.
   */
  async waitForOneView(
    withinMs: number,
    signal: AbortSignal,
    findProblem = (): string | undefined => undefined,
  ): Promise<string | undefined> {
    const fromMs = performance.now()
    while (!signal.aborted && !this.isRefused) {
      if (this.#allAgreeSince(fromMs)) return undefined
      const why = findProblem()
      if (why !== undefined) return why
      if (performance.now() > fromMs + withinMs)
        return `the nodes still disagree on membership after ${withinMs / 1000} s: ${this.#description}`
      await sleep(pollIntervalMs / 3)
    }
    return undefined
  }

  /** Describes the last report of each node, for the error message when the nodes do not agree. */
  get #description(): string {
    return this.context.targets
      .map(({ name }) => {
        const { view, members, ready } = this.#reported.get(name) ?? noResponse
        if (view.startsWith(interrupted)) return `${name} is not up to date with a stream of NATS`
        if (view === noResponse.view) return `${name} is unreachable`
        return `${name} ${ready ? 'is' : 'is not'} ready, with ${members.join(', ')}`
      })
      .join('; ')
  }

  /**
   * True if every node, when asked at or after `fromMs`, was ready and listed all members. The members must also have
   * reported the same view id; observers need not.
   */
  #allAgreeSince(fromMs: number): boolean {
    const { targets, members } = this.context
    const first = this.#reported.get(members[0] ?? '')
    return targets.every(({ name, observes }) => {
      const reported = this.#reported.get(name)
      if (!reported?.ready || reported.requestedMs < fromMs) return false
      const isSame = observes || reported.view === first?.view
      return isSame && members.every((member) => reported.members.includes(member))
    })
  }

  /**
   * Polls one node for its view until the monitor stops. If the node is a member, each change is recorded in the
   * history, with the time of the previous poll as `since`.
   */
  async #watch(target: VerifiedNode): Promise<void> {
    let since = this.context.recorder.now
    while (!this.#stopped && !this.isRefused) {
      const requestedAt = this.context.recorder.now
      const requestedMs = performance.now()
      const reported = await this.#fetchView(target)
      const before = this.#reported.get(target.name)
      this.#reported.set(target.name, { ...reported, requestedMs })
      const hasChanged = !before || !isSameView(before, reported)
      if (hasChanged && !target.observes)
        this.context.recorder.add({ type: 'view', node: target.name, since, ...reported })
      since = requestedAt
      await sleep(pollIntervalMs)
    }
  }

  /**
   * Requests a node's view from `/cluster`. Returns `noResponse` if that fails, and also sets `isRefused` if the node
   * denies access to its status.
   */
  async #fetchView({ name, url, adminUrl = url }: VerifiedNode): Promise<ReportedView> {
    try {
      const { text } = await requestNode(adminUrl, { path: '/cluster', token: this.context.token, timeoutMs })
      const { view, ready = false, log }: Partial<Status> = JSON.parse(text)
      // Record a leader election in NATS JetStream as a cluster membership change, because both stall message delivery.
      // The checks then tolerate delays, including a presence member that is wrongly dropped because its earlier leave
      // arrived late. They do not tolerate the anomalies of a network partition. A node that is lagging or loading a
      // JetStream stream looks the same as an election, so the test result states how long this condition lasted.
      const isInterrupted = log?.kind === 'jetstream' && log.streams.some(({ steady }) => !steady)
      if (view) return { view: isInterrupted ? interrupted + name : view.id, members: view.members, ready }
      this.isRefused = true
    } catch (error) {
      if (error instanceof RefusedError) this.isRefused = true
    }
    return noResponse
  }
}
