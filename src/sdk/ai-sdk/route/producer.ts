// Runs one turn in the process that has accepted it: claims the chat, streams the response to the tabs, and saves it.
import type { UIMessage, UIMessageChunk } from 'ai'
import type { Bus } from '../../client/public.js'
import { writeStream } from '../../streams/write.js'
import { createPacker, type PackedChunk } from '../deltas.js'
import { getTurn, type Turn, withTurn } from '../messages.js'
import { claimLimits, isFinalStatus, type Notice, turnChannel } from '../protocol.js'
import { RevisionEncoder } from '../revisions.js'
import { Answer } from './answer.js'
import { toChunks, withoutMessageId } from './chunks.js'
import { createStaleRefusal, endTurn, interrupt, type TurnStart } from './history.js'
import type { Notices } from './notices.js'
import { createRefusal, Refusal } from './refusal.js'
import type { ChatStore, LoadedChat } from './store.js'

export const saveLimits = {
  /** The delays before an answer's save is tried again after an error. Together they outlast a database's failover. */
  retryDelaysMs: [200, 1000, 3000, 10_000],
  /** How many saves may lose against other writers. A `save` that always returns false must not loop for ever. */
  conflicts: 20,
}

/** What the user sees of an error that may contain details of the backend. */
const failureText = 'The response failed before it was complete.'

const createToolError = ({ toolCallId, errorText }: Extract<UIMessageChunk, { type: 'tool-output-error' }>): Error =>
  new Error(`the tool call ${toolCallId} has failed, and the user can read its error: ${errorText}`)

type Respond = (signal: AbortSignal) => Promise<ReadableStream<UIMessageChunk> | Response>

/** Why a response has ended before its last chunk. */
type Interruption = Pick<Turn, 'status' | 'errorText'>

interface ProducerDependencies {
  readonly bus: Bus
  readonly store: ChatStore
  readonly notices: Notices
  readonly onError: (error: unknown) => void
}

export class Producer {
  readonly #answer = new Answer()
  #heartbeats: ReturnType<typeof setInterval> | undefined

  constructor(
    private readonly dependencies: ProducerDependencies,
    private readonly start: TurnStart,
  ) {}

  /**
   * Saves the start of the turn over `loaded`. Heartbeats begin first, so that no other process sees the claim without
   * them. Throws `Refusal` if the chat has changed, or if the nodes are unreachable.
   */
  async claim(loaded: LoadedChat): Promise<void> {
    const { store, notices, onError } = this.dependencies
    const turn = this.start.turn.id
    try {
      await notices.begin(turn)
    } catch (error) {
      onError(error)
      throw createRefusal('unavailable', 'The chat is unavailable at the moment. Try again.')
    }
    this.#heartbeats = setInterval(() => void this.#notify({ type: 'heartbeat', turn }), claimLimits.heartbeatMs)

    try {
      const isSaved = await store.save(loaded, this.start.messages)
      if (!isSaved) throw createStaleRefusal()
    } catch (error) {
      clearInterval(this.#heartbeats)
      // A save that has thrown may still have taken effect. The notice ends such a claim immediately.
      if (!(error instanceof Refusal)) void this.#notify({ type: 'not_saved', turn })
      throw error
    }
    void this.#notify({ type: 'changed' })
  }

  /** Generates the response and saves it. Resolves when the tabs have been told. Rejects if the client is closed. */
  async run(respond: Respond): Promise<void> {
    try {
      await this.#run(respond)
    } finally {
      clearInterval(this.#heartbeats)
    }
  }

  async #run(respond: Respond): Promise<void> {
    const { bus, notices, onError } = this.dependencies
    const turn = this.start.turn.id
    const stream = writeStream<PackedChunk>(bus, turnChannel(notices.channel, turn))
    const writer = stream.getWriter()

    const interruption = await this.#generate(respond, writer, stream.signal)
    let isComplete = false
    let notice: Notice = { type: 'changed' }
    try {
      const answer = await this.#assemble(interruption)
      await this.#save(answer.message)
      isComplete = answer.isComplete
      // A regeneration without output leaves no message that could tell the tabs why.
      const { errorText } = getTurn(answer.message) ?? {}
      if (errorText !== undefined) writer.write({ type: 'error', errorText }).catch(() => {})
    } catch (error) {
      onError(error)
      notice = { type: 'not_saved', turn }
    }

    clearInterval(this.#heartbeats)
    // The answer is saved by now, so tabs that miss the stream's end lose nothing.
    const ended = isComplete ? writer.close() : writer.abort()
    await Promise.all([this.#notify(notice), ended.catch(() => {})])
  }

  /** Passes the chunks of `respond` to the answer and to the stream, until they end or `streamSignal` aborts. */
  async #generate(
    respond: Respond,
    writer: WritableStreamDefaultWriter<PackedChunk>,
    streamSignal: AbortSignal,
  ): Promise<Interruption | undefined> {
    const model = new AbortController()
    const stopped = new Promise<never>((_resolve, reject) => {
      if (streamSignal.aborted) reject(streamSignal.reason)
      streamSignal.addEventListener('abort', () => reject(streamSignal.reason))
    })

    try {
      // Do not wait for `respond` after a stop, because it may ignore its signal.
      return await Promise.race([stopped, this.#forward(respond, writer, model.signal)])
    } catch (error) {
      model.abort(error)
      if ((error as { code?: unknown } | undefined)?.code === 'stream_cancelled') return { status: 'stopped' }
      this.dependencies.onError(error)
      return { status: 'failed', errorText: error instanceof ModelError ? error.message : failureText }
    }
  }

  async #forward(
    respond: Respond,
    writer: WritableStreamDefaultWriter<PackedChunk>,
    signal: AbortSignal,
  ): Promise<undefined> {
    // The first chunk names the message, and shows readers that the stream has begun.
    await writer.write({ type: 'start', messageId: this.start.message.id })
    const reader = toChunks(await respond(signal)).getReader()
    const cancel = (): void => void reader.cancel(signal.reason).catch(() => {})
    if (signal.aborted) cancel()
    signal.addEventListener('abort', cancel)

    const revisions = new RevisionEncoder()
    const pack = createPacker()
    for (let next = await reader.read(); !next.done && !signal.aborted; next = await reader.read()) {
      const chunk = withoutMessageId(next.value)
      if (chunk.type === 'error') throw new ModelError(chunk.errorText)
      // The SDK logs no exception of a tool, although it gives the text to the model and to the user.
      if (chunk.type === 'tool-output-error') this.dependencies.onError(createToolError(chunk))
      this.#answer.add(chunk)
      const encoded = revisions.encode(chunk)
      if (encoded) await writer.write(pack(encoded))
    }
    for (const revision of revisions.flush()) await writer.write(revision)
    return undefined
  }

  /** Returns the assistant's message as it must be saved. */
  async #assemble(interruption: Interruption | undefined): Promise<{ message: UIMessage; isComplete: boolean }> {
    const base = withTurn(this.start.message, undefined)
    const { message, isComplete } = await this.#answer.assemble(base, this.dependencies.onError)
    if (isComplete && !interruption) return { message, isComplete }
    const { status, errorText } = interruption ?? ({ status: 'failed', errorText: failureText } as const)
    return { message: interrupt(message, { ...this.start.turn, status, errorText }), isComplete: false }
  }

  /** Saves the answer, and tries again after an error. Throws the last error. */
  async #save(answer: UIMessage): Promise<void> {
    for (const delayMs of saveLimits.retryDelaysMs) {
      try {
        return await this.#saveOnce(answer)
      } catch (error) {
        // The application has refused to load the chat, so it was deleted or has another owner now.
        if (error instanceof Refusal && isFinalStatus(error.response.status)) return
        await new Promise((resolve) => setTimeout(resolve, delayMs))
      }
    }
    await this.#saveOnce(answer)
  }

  /** Puts the answer into the current history. Starts over if another writer changes the history in between. */
  async #saveOnce(answer: UIMessage): Promise<void> {
    const { store } = this.dependencies
    for (let conflicts = 0; conflicts < saveLimits.conflicts; conflicts++) {
      const loaded = await store.load()
      const messages = endTurn(loaded.messages, this.start, answer)
      if (!messages) return
      // If this process dies just after the save, this heartbeat still makes the tabs load the chat.
      void this.#notify({ type: 'heartbeat', turn: this.start.turn.id })
      if (await store.save(loaded, messages)) return
    }
    throw new Error('save has returned false for every version that load has returned')
  }

  /** Publishes a notice. A failure only delays the tabs, which load the chat again when they reconnect. */
  async #notify(notice: Notice): Promise<void> {
    await this.dependencies.notices.publish(notice).catch(() => {})
  }
}

/** An `error` chunk of the response. Its text is meant for the user. */
class ModelError extends Error {}
