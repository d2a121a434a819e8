// Collects the chunks of one response, and assembles the assistant's message from them with the SDK's own function.
import { createUIMessageStream, type UIMessage, type UIMessageChunk } from 'ai'
import { createPacker, createUnpacker, type PackedChunk } from '../deltas.js'
import { getRevisionKey } from '../revisions.js'

export class Answer {
  readonly #pack = createPacker()
  /** Consecutive deltas are joined, which saves memory, and time when the message is assembled. */
  readonly #chunks: PackedChunk[] = []
  /** For each part whose value may be replaced, the index of its chunk. */
  readonly #revisable = new Map<string, number>()
  /** True from a `start` chunk until its `finish` chunk. */
  #awaitsFinish = false
  #wasInterrupted = false

  add(chunk: UIMessageChunk): void {
    if (chunk.type === 'start') this.#awaitsFinish = true
    if (chunk.type === 'abort') this.#wasInterrupted = true
    if (chunk.type === 'finish') {
      this.#awaitsFinish = false
      this.#wasInterrupted ||= chunk.finishReason === 'interrupted' || chunk.finishReason === 'error'
    }

    if (chunk.type === 'reset-step') this.#revisable.clear()
    if ('transient' in chunk && chunk.transient) return

    const key = getRevisionKey(chunk)
    const index = key === undefined ? undefined : this.#revisable.get(key)
    if (index !== undefined) {
      this.#chunks[index] = copyChunk(chunk)
      return
    }
    if (key !== undefined) this.#revisable.set(key, this.#chunks.length)
    this.#append(chunk)
  }

  #append(chunk: UIMessageChunk): void {
    const packed = this.#pack(chunk)
    const last = this.#chunks.at(-1)
    if (typeof packed !== 'string') this.#chunks.push(copyChunk(chunk))
    else if (typeof last === 'string') this.#chunks[this.#chunks.length - 1] = last + packed
    else this.#chunks.push(packed)
  }

  /**
   * Returns `base` with the chunks applied, and whether the response has ended normally. Passes the error of an invalid
   * chunk to `onError`, and then returns the message as it was before that chunk.
   */
  async assemble(
    base: UIMessage,
    onError: (error: unknown) => void,
  ): Promise<{ message: UIMessage; isComplete: boolean }> {
    let chunks = this.#chunks.map(createUnpacker())
    let result = await applyChunks(base, chunks)
    const isValid = 'message' in result
    if ('error' in result) onError(result.error)
    while ('error' in result) {
      chunks = chunks.slice(0, Math.min(result.validCount, chunks.length - 1))
      result = chunks.length > 0 ? await applyChunks(base, chunks) : { message: base }
    }

    const { message } = result
    const hasOpenText = message.parts.some((part) => 'state' in part && part.state === 'streaming')
    const hasEndedEarly = this.#awaitsFinish || this.#wasInterrupted || hasOpenText
    return { message, isComplete: isValid && !hasEndedEarly }
  }
}

/**
 * Lets the SDK apply chunks to a copy of `base`. If one is invalid, returns the SDK's error and how many chunks it had
 * accepted. `readUIMessageStream` would be simpler, but copies the whole message for each chunk, which blocks the
 * process.
 */
const applyChunks = async (
  base: UIMessage,
  chunks: readonly UIMessageChunk[],
): Promise<{ message: UIMessage } | { error: unknown; validCount: number }> => {
  let message = base
  const reader = createUIMessageStream({
    originalMessages: [base],
    execute({ writer }) {
      for (const chunk of chunks) writer.write(chunk)
    },
    onEnd({ responseMessage }) {
      message = responseMessage
    },
  }).getReader()

  let validCount = 0
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) validCount++
    return { message }
  } catch (error) {
    return { error, validCount }
  }
}

/** A chunk's owner may change it later, and what is saved must equal what was sent. */
const copyChunk = (chunk: UIMessageChunk): UIMessageChunk => JSON.parse(JSON.stringify(chunk))
