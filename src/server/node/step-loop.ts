// Runs the engine, which does no I/O: passes it inputs one at a time, wakes it when a timer is due, and carries out the
// effects that it returns.

import type { Engine } from '../../core/engine.js'
import { detachBlock } from '../../core/log/block.js'
import type { Effect, Input } from '../../core/step.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { Report } from '../../shared/report.js'
import type { ClusterTransport } from '../cluster/transport.js'
import type { ResultHandler } from '../http/node-handle.js'
import { clock, WakeTimer } from '../runtime/clock.js'
import { sliceFairly } from '../runtime/fair-slices.js'

interface LoopContext {
  readonly transport: ClusterTransport
  report(report: Report): void
  logError(detail: object, event: Report['event']): void
  /** Queues work that is charged to a principal. Without a principal, it is the node's own work. */
  defer(work: () => void, principal: string | undefined): void
  /** Called when all queued inputs have been handled. */
  afterSteps(engine: Engine): void
}

/**
 * The maximum number of long polls that are completed before other work gets a turn. This many take a few milliseconds.
 */
const maxPages = 500

/**
 * The loop that drives the engine keeps three rules:
 * 1. The engine is never re-entered. Inputs that arise during a step are queued until that step ends.
 * 2. Inputs that arrive before the engine exists are queued, too.
 * 3. If a request's handler throws, the other actions that the engine has requested are still carried out. If the
 *    engine throws, the node stops: see `failed`.
 */
export class StepLoop {
  readonly #wakeTimer = new WakeTimer(() => this.#wake())
  #queuedInputs: Input[] = []
  #engine: Engine | undefined
  #stepping = false
  #closed = false
  /** True after the engine has thrown an error, which means a bug. The engine is not called again after that. */
  hasFailed = false
  /** The number of publishes in flight. A stopping node waits for it to reach zero. */
  publishing = 0
  #reportFailure: (why: string) => void = () => {}
  /** Resolves with the reason if this node cannot continue. Whoever started it should then close it. */
  readonly failed = new Promise<string>((resolve) => {
    this.#reportFailure = resolve
  })

  constructor(private readonly context: LoopContext) {}

  /** Passes an input to the engine, or queues it if the engine is busy with another input or does not exist yet. */
  step(input: Input): void {
    // Ignore inputs after the node has closed. Sockets still report their closing then, and handling that would restart
    // the engine's timer.
    if (this.#closed) return
    if (input.type === 'publish' || input.type === 'publishEphemeral') this.publishing++
    if (this.#engine && !this.#stepping) this.#run(this.#engine, input)
    else this.#queuedInputs.push(this.#engine ? input : detachInput(input))
  }

  start(engine: Engine): void {
    this.#engine = engine
    // Handle the queued inputs before the first tick. They tell the engine that peers are being dialled. Otherwise a
    // node that was slow to start would found a new cluster instead of joining the existing one.
    this.#queuedInputs.push({ type: 'tick' })
    this.#run(engine, this.#queuedInputs.shift() as Input)
  }

  close(): void {
    this.#closed = true
    this.#wakeTimer.cancel()
  }

  /** Passes one input to the engine, and then, in order, all inputs that were queued meanwhile. */
  #run(engine: Engine, first: Input): void {
    let now = clock.now()
    this.#stepping = true
    try {
      for (const effect of engine.step(first, now)) this.#execute(effect)
      // Handle the queued inputs. Carrying out their effects may append more to the array, and this loop handles those
      // too.
      for (const input of this.#queuedInputs) {
        now = clock.now()
        for (const effect of engine.step(input, now)) this.#execute(effect)
      }
      if (!this.#wakeTimer.isDue) this.#wakeTimer.schedule(engine.wakeAt, now.ms)
    } catch (error) {
      this.#fail(error)
      return
    } finally {
      this.#stepping = false
      if (this.#queuedInputs.length > 0) this.#queuedInputs = []
    }
    this.context.afterSteps(engine)
  }

  /** Gives the engine a tick if its deadline has come. The timer may fire early, and is then set again. */
  #wake(): void {
    const engine = this.#engine
    if (!engine || this.#closed) return
    const { ms } = clock.now()
    if (engine.wakeAt <= ms) this.step({ type: 'tick' })
    else this.#wakeTimer.schedule(engine.wakeAt, ms)
  }

  /** Carries out one effect. Results go to their subscribers or publisher, and network requests to the transport. */
  #execute(effect: Effect): void {
    switch (effect.type) {
      case 'page':
        this.#respondToPolls(effect)
        break
      case 'push':
      case 'ephemeral':
      case 'deferred':
        this.#push(effect)
        break
      case 'refuse':
      case 'subscribed':
      case 'catching_up':
        this.#settle(effect.subscriber, effect)
        break
      case 'published':
        this.publishing--
        this.#settle(effect.publisher, effect)
        break
      case 'report':
        this.context.report(effect.report)
        break
      case 'stop':
        if (effect.isBroken) throw new Error(effect.reason)
        this.#reportFailure(effect.reason)
        break
      default:
        this.context.transport.execute(effect)
    }
  }

  /**
   * Delivers a result of the engine to the subscriber or publisher that waits for it. The engine treats that recipient
   * as an opaque value. Casting it to `ResultHandler` is safe, because all subscribers and publishers implement that
   * interface.
   */
  #settle(handler: object, effect: Effect): void {
    try {
      ;(handler as ResultHandler).settle(effect)
    } catch (error) {
      this.context.logError({ err: error, effect: effect.type }, 'response_failed')
    }
  }

  /**
   * Responds to long polls in batches. Thousands may wait for the same message, and other requests must be served in
   * between.
   */
  #respondToPolls(effect: Extract<Effect, { type: 'page' }>): void {
    const { subscribers } = effect
    const respond = (batch: readonly object[]): void => {
      for (const subscriber of batch) this.#settle(subscriber, effect)
    }
    respond(subscribers.slice(0, maxPages))
    if (subscribers.length <= maxPages) return

    const slices = sliceFairly(subscribers.slice(maxPages), maxPages, (subscriber) => subscriber.principal)
    for (const { items, principal } of slices) this.context.defer(() => respond(items), principal)
  }

  /**
   * Passes messages to the subscriptions of push connections. This duplicates the general method `#settle` on purpose:
   * a separate call site that sees only `PushSubscription` objects stays monomorphic, so V8 can inline the call.
   */
  #push(effect: Extract<Effect, { type: 'push' | 'ephemeral' | 'deferred' }>): void {
    for (const subscriber of effect.subscribers)
      try {
        ;(subscriber as ResultHandler).settle(effect)
      } catch (error) {
        this.context.logError({ err: error, effect: effect.type }, 'response_failed')
      }
  }

  /**
   * Stops the node after a bug has left the engine in an unknown state, in which it might deliver messages in the wrong
   * order. The node behaves as if it had crashed, which the other nodes and all clients are designed to survive.
   */
  #fail(error: unknown): void {
    this.hasFailed = true
    this.#closed = true
    this.context.logError({ err: error }, 'node_failed')
    this.#reportFailure(`the node stops because of a bug in Carillon; please report it: ${getErrorMessage(error)}`)
  }
}

/**
 * Returns a version of an engine input that stays valid while it waits in the queue. The messages of a publish are
 * copied, because they point into the socket's read buffer, which is about to be reused.
 */
export const detachInput = (input: Input): Input =>
  input.type === 'publish' ? { ...input, messages: input.messages.map(detachBlock) } : input
