// A turn that another tab has begun, or this tab before a reload. Its message is assembled apart from the SDK's chat,
// so that no browser tool runs again, no callback repeats, and nothing is sent automatically.
import { readUIMessageStream, type UIMessage, type UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import { readStream } from '../../streams/read.js'
import { createUnpacker, type PackedChunk } from '../deltas.js'
import { type RunningTurn, withTurn } from '../messages.js'

export interface WatchedTurnListener {
  /** The message has grown. */
  onUpdate(): void
  /** The resumable stream has ended or failed, so the saved chat has probably changed. */
  onStreamEnded(): void
}

export class WatchedTurn {
  /** The assistant's message so far. It stays as it was saved if the start of the response is no longer retained. */
  message: UIMessage
  readonly #reading = new AbortController()

  constructor(
    bus: Bus,
    channel: string,
    readonly start: RunningTurn,
    private readonly listener: WatchedTurnListener,
  ) {
    this.message = withTurn(start.message, undefined)
    void this.#read(bus, channel)
  }

  close(): void {
    this.#reading.abort()
  }

  async #read(bus: Bus, channel: string): Promise<void> {
    const { signal } = this.#reading
    const unpack = createUnpacker()
    const stream = readStream<PackedChunk>(bus, channel, { signal }).pipeThrough(
      new TransformStream<PackedChunk, UIMessageChunk>({
        transform: (packed, controller) => controller.enqueue(unpack(packed)),
      }),
    )

    // The SDK ends its result after an error of the stream, and the saved chat then shows what has happened.
    const snapshots = readUIMessageStream({ message: structuredClone(this.message), stream }).getReader()
    for (let next = await snapshots.read(); !next.done && !signal.aborted; next = await snapshots.read()) {
      this.message = next.value
      this.listener.onUpdate()
    }
    if (!signal.aborted) this.listener.onStreamEnded()
  }
}
