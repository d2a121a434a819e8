// The subscribers of `carillon verify`, which move between nodes and transports and record all that they receive.

import type { Message } from '../../sdk/client/core/event.js'
import { createDeferred } from '../../sdk/client/deferred.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { ReadStart } from './checker/history.js'
import { computeChecksum, nameFinalMessage, sleep, type VerifiedNode } from './context.js'
import type { PublisherOptions } from './publisher.js'
import { type ReceivedEntry, transports } from './transports.js'

interface SubscriberOptions extends Pick<PublisherOptions, 'name' | 'context' | 'random' | 'onMessage'> {
  readonly channels: readonly string[]
  /**
   * An optional channel name suffix. If given, the subscriber also subscribes to a wildcard pattern that matches the
   * channels with this suffix.
   */
  readonly ending: string | undefined
  /**
   * An optional node from which the subscriber reads all retained messages. Without it, the subscriber reads only new
   * messages, from randomly chosen nodes.
   */
  readonly onlyNode: VerifiedNode | undefined
}

type SubscriberLocation = Pick<ReadStart, 'subscriber' | 'node' | 'transport'>

const pauseMs = { min: 10, max: 60 }

/** Returns the message as published, without the id that the node added. */
const getPublishedText = ({ id, text = '' }: Message): string => text.replace(`"message_id":"${id}",`, '')

/**
 * A subscriber that records everything it receives. After a few responses, it resumes from its last cursor at another
 * node with another transport. It stops when it has received the final message of each channel.
 */
export class CheckedSubscriber {
  readonly #patterns: readonly string[]
  #cursor: string
  /** True if the cursor is the id of the last message. */
  #isAtMessage = false
  #node: VerifiedNode
  readonly #awaitedLastMessages: Set<string>
  #stopped = false
  #currentRead = new AbortController()
  readonly #firstCursor = createDeferred()
  /**
   * Resolves when the subscriber has its first cursor. The subscriber must receive all messages that are published
   * later.
   */
  readonly firstCursor = this.#firstCursor.promise

  /** Works out which channels the subscriber must receive, by name or by pattern, and records them in the history. */
  constructor(private readonly options: SubscriberOptions) {
    const { name: subscriber, context, ending, onlyNode } = options
    const pattern = ending === undefined ? undefined : `${context.room}-*${ending}`
    const matchesPattern = (channel: string): boolean => ending !== undefined && channel.endsWith(ending)
    const channels = context.channels.filter((channel) => options.channels.includes(channel) || matchesPattern(channel))

    this.#patterns = pattern ? [pattern] : []
    const from = onlyNode ? 'earliest' : 'now'
    this.#cursor = from
    this.#node = onlyNode ?? options.random.pick(options.context.targets)
    this.#awaitedLastMessages = new Set(channels.map(nameFinalMessage))
    context.recorder.add({ type: 'subscribe', subscriber, channels, ...(pattern && { pattern }), from })
  }

  async run(): Promise<void> {
    const { context, name: subscriber } = this.options
    while (!this.#stopped && this.#awaitedLastMessages.size > 0) await this.#readFromOneNode()
    context.recorder.add({ type: 'done', subscriber, complete: this.#awaitedLastMessages.size === 0 })
  }

  stop(): void {
    this.#stopped = true
    this.#currentRead.abort()
  }

  /**
   * Resumes from the subscriber's cursor at one node with a random transport, and records what arrives. Returns after a
   * random number of responses, after a random time, or after a failure.
   */
  async #readFromOneNode(): Promise<void> {
    const { context, random, onlyNode, channels, name: subscriber } = this.options
    if (!onlyNode && random.chance(0.8)) this.#node = random.pick(context.targets)
    // A subscription in Centrifugo's protocol has exactly one channel.
    const isSingle = channels.length === 1 && this.#patterns.length === 0
    const usesCentrifugo = isSingle && random.chance(0.5)
    const transport = usesCentrifugo ? 'centrifugo' : random.pick(['poll', 'sse', 'ws'] as const)

    let responsesLeft = random.pick([1, 1, 1, 2, 5, 20, 100])
    const current = new AbortController()
    this.#currentRead = current
    const timer = setTimeout(() => current.abort(), random.between(100, 2000))

    const location = { subscriber, node: this.#node.name, transport }
    context.recorder.add({ type: 'read', ...location, cursor: this.#cursor })
    const route = { server: this.#node.url, path: context.path, token: context.token, signal: current.signal }
    const wanted = { channels, patterns: this.#patterns, from: this.#cursor, limit: random.pick([1, 3, 10, 500]) }

    try {
      for await (const entries of transports[transport]({ ...route, ...wanted, isMessageId: this.#isAtMessage })) {
        const isFullyHandled = this.#handleResponse(entries, location)
        if (!isFullyHandled) return
        responsesLeft--
        if (responsesLeft === 0 || this.#awaitedLastMessages.size === 0) return
      }
    } catch (error) {
      if (current.signal.aborted) return
      context.recorder.add({ type: 'failed', ...location, why: getErrorMessage(error) })
      await sleep(random.between(pauseMs.min, pauseMs.max))
    } finally {
      clearTimeout(timer)
      current.abort()
    }
  }

  /**
   * Records the messages and other events of one response. To simulate an interrupted client, it sometimes discards the
   * rest of the response and returns false. The nodes must then deliver the discarded events again.
   */
  #handleResponse(entries: readonly ReceivedEntry[], location: SubscriberLocation): boolean {
    const { random } = this.options
    const count = random.chance(0.05) ? random.integer(1, entries.length) : entries.length

    // An empty response to a poll from a cursor means that the node has no further messages for this subscriber.
    const cursor = entries[0]?.cursor
    const isEmptyPoll = location.transport === 'poll' && !entries[0]?.event
    if (isEmptyPoll && cursor !== undefined && this.#cursor !== 'now')
      this.options.context.recorder.add({ type: 'position', ...location, cursor, isEnd: true })
    for (const entry of entries.slice(0, count)) this.#handleEntry(entry, location)
    return count === entries.length
  }

  /** Records one received message, gap or cursor change in the history, and advances the subscriber's cursor. */
  #handleEntry({ event, cursor }: ReceivedEntry, location: SubscriberLocation): void {
    const { recorder } = this.options.context
    if (event?.type === 'message') this.#handleMessage(event, location)
    else if (event) recorder.add({ ...event, type: 'gap', ...location })
    else if (cursor !== undefined && cursor !== this.#cursor) recorder.add({ type: 'position', ...location, cursor })
    if (cursor === undefined) return
    this.#cursor = cursor
    this.#isAtMessage = event?.type === 'message'
    this.#firstCursor.settle()
  }

  /**
   * Records a delivered message in the history, with a checksum of its content. The full text is recorded only if it
   * differs from what was published. The payload's field `n` holds the message's name.
   */
  #handleMessage(event: Message, location: SubscriberLocation): void {
    const { context, onMessage } = this.options
    const { id, channel, channels } = event
    const message = String(event.message['n'])
    const text = getPublishedText(event)
    const isAltered = context.texts.get(message) !== text
    context.recorder.add({
      type: 'deliver',
      ...location,
      message,
      id,
      channel,
      ...(channels && { channels }),
      sum: computeChecksum(text),
      ...(isAltered ? { text: event.text ?? '' } : {}),
    })
    this.#awaitedLastMessages.delete(message)
    onMessage()
  }
}
