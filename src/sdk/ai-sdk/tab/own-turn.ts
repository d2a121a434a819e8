// A turn that this tab has begun. Its chunks go to the SDK, which runs browser tools and calls the chat's callbacks.
// The SDK's request ends only when the saved chat shows how the turn has ended.
import type { UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import { readStream } from '../../streams/read.js'
import { createUnpacker, type PackedChunk } from '../deltas.js'
import type { RunningTurn } from '../messages.js'
import { ChatError, createAbortError, createLostError } from './errors.js'

/**
 * How long to wait for each remaining chunk once the complete answer is saved. Those chunks may call browser tools. But
 * if this tab cannot reach the nodes, they never arrive.
 */
export const drainMs = 3000

export interface OwnTurnListener {
  /** The resumable stream has ended or failed, so the saved chat has probably changed. */
  onStreamEnded(): void
  /** The SDK reads no more chunks. */
  onReleased(turn: OwnTurn): void
}

export class OwnTurn {
  /** The chunks for the SDK. */
  readonly chunks: ReadableStream<UIMessageChunk>
  /** True if the SDK has got every chunk of the response, and its request ends without an error or an abort. */
  hasEndedNormally = false
  #hasAllChunks = false
  readonly #reading = new AbortController()
  readonly #reader: ReadableStreamDefaultReader<PackedChunk>
  readonly #unpack = createUnpacker()
  /** Resolves when the turn is over: with undefined if it is complete, and otherwise with the SDK's error. */
  readonly #outcome: Promise<Error | undefined>
  #settle = (_error: Error | undefined): void => {}
  #isOver = false
  #isWithdrawn = false
  /** What the stream has said about a response that did not complete. */
  #streamError: Error | undefined
  #isAwaitingChunk = false
  #drainTimer: ReturnType<typeof setTimeout> | undefined

  constructor(
    bus: Bus,
    channel: string,
    readonly start: RunningTurn,
    private readonly listener: OwnTurnListener,
  ) {
    this.#reader = readStream<PackedChunk>(bus, channel, { signal: this.#reading.signal }).getReader()
    this.#outcome = new Promise((resolve) => {
      this.#settle = resolve
    })
    // Without a queue, `pull` is called only when the SDK has processed all earlier chunks. So after `onReleased`, no
    // chunk can overwrite the saved message.
    const source = { pull: this.#pull.bind(this), cancel: () => this.release() }
    this.chunks = new ReadableStream<UIMessageChunk>(source, { highWaterMark: 0 })
  }

  /** Notes that the turn is over. Without an error, the SDK still gets the remaining chunks. */
  end(error: Error | undefined): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#settle(error)
    if (error) this.#reading.abort()
    else if (this.#isAwaitingChunk) this.#limitWait()
  }

  /** Notes that the turn is over, and has left no message. Only the end of its stream can say why. */
  endWithoutMessage(): void {
    if (this.#isOver) return
    this.#isWithdrawn = true
    this.end(undefined)
    // If the application has deleted the message, the stream goes on.
    setTimeout(() => this.#reading.abort(), drainMs)
  }

  /** Stops reading. The turn itself goes on. */
  release(): void {
    clearTimeout(this.#drainTimer)
    this.#reading.abort()
    this.listener.onReleased(this)
  }

  async #pull(controller: ReadableStreamDefaultController<UIMessageChunk>): Promise<void> {
    for (let packed = await this.#readChunk(); packed !== undefined; packed = await this.#readChunk()) {
      const chunk = this.#unpack(packed)
      // At an error, the SDK would end its request before this tab shows what is saved.
      if (chunk.type === 'error') this.#streamError = new ChatError('failed', chunk.errorText)
      else if (!this.#isWithdrawn) return controller.enqueue(chunk)
    }

    if (!this.#isOver) this.listener.onStreamEnded()
    const error = (await this.#outcome) ?? this.#explainWithdrawal()
    this.hasEndedNormally = !error && this.#hasAllChunks
    this.release()
    if (error) throw error
    // The chat shows the complete answer, but the SDK's own copy lacks chunks. `onFinish` must not get it as complete.
    if (!this.#hasAllChunks) throw createAbortError()
    controller.close()
  }

  #explainWithdrawal(): Error | undefined {
    if (!this.#isWithdrawn) return undefined
    return this.#streamError ?? (this.#hasAllChunks ? createAbortError() : createLostError())
  }

  /** Returns the next chunk, or undefined if no more can be read. The saved chat makes up for any that are missing. */
  async #readChunk(): Promise<PackedChunk | undefined> {
    if (this.#reading.signal.aborted) return undefined
    this.#isAwaitingChunk = true
    if (this.#isOver) this.#limitWait()
    const next = await this.#reader.read().catch((error) => {
      if (error?.code === 'stream_cancelled') this.#streamError = createAbortError()
      return undefined
    })
    this.#isAwaitingChunk = false
    clearTimeout(this.#drainTimer)
    this.#hasAllChunks ||= next?.done === true
    return next?.value
  }

  #limitWait(): void {
    this.#drainTimer = setTimeout(() => this.#reading.abort(), drainMs)
  }
}
