// The subscribers of `carillon verify`, which move between nodes and transports and record all that they receive.

import type { Message } from '../client/core/event.js'
import { deferred } from '../client/subscription.js'
import { messageOf } from '../runtime/error-message.js'
import type { ReadStart } from './checker/history.js'
import { computeChecksum, lastOf, sleep, type VerifiedNode } from './context.js'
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

const pauseMs = { least: 10, most: 60 }

/** Returns the message as published, without the id that the node added. */
const publishedText = ({ id, text = '' }: Message): string => text.replace(`"message_id":"${id}",`, '')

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
  readonly #missing: Set<string>
  #stopped = false
  #current = new AbortController()
  readonly #based = deferred()
  /**
   * Resolves when the subscriber has its first cursor. The subscriber must receive all messages that are published
   * later.
   */
  readonly based = this.#based.promise

  constructor(private readonly options: SubscriberOptions) {
    const { name: subscriber, context, ending, onlyNode } = options
    const pattern = ending === undefined ? undefined : `${context.room}-*${ending}`
    const matchesPattern = (channel: string): boolean => ending !== undefined && channel.endsWith(ending)
    const channels = context.channels.filter((channel) => options.channels.includes(channel) || matchesPattern(channel))

    this.#patterns = pattern ? [pattern] : []
    const from = onlyNode ? 'earliest' : 'now'
    this.#cursor = from
    this.#node = onlyNode ?? options.random.pick(options.context.targets)
    this.#missing = new Set(channels.map(lastOf))
    context.recorder.add({ type: 'subscribe', subscriber, channels, ...(pattern && { pattern }), from })
  }

  async run(): Promise<void> {
    const { context, name: subscriber } = this.options
    while (!this.#stopped && this.#missing.size > 0) await this.#visit()
    context.recorder.add({ type: 'done', subscriber, complete: this.#missing.size === 0 })
  }

  stop(): void {
    this.#stopped = true
    this.#current.abort()
  }

  /** Reads from one node by one transport, until a random number of responses or a random time has passed. */
  async #visit(): Promise<void> {
    const { context, random, onlyNode, channels, name: subscriber } = this.options
    if (!onlyNode && random.chance(0.8)) this.#node = random.pick(context.targets)
    // A subscription in Centrifugo's protocol has exactly one channel.
    const isSingle = channels.length === 1 && this.#patterns.length === 0
    const usesCentrifugo = isSingle && random.chance(0.5)
    const transport = usesCentrifugo ? 'centrifugo' : random.pick(['poll', 'sse', 'ws'] as const)

    let responsesLeft = random.pick([1, 1, 1, 2, 5, 20, 100])
    const current = new AbortController()
    this.#current = current
    const timer = setTimeout(() => current.abort(), random.between(100, 2000))

    const at = { subscriber, node: this.#node.name, transport }
    context.recorder.add({ type: 'read', ...at, cursor: this.#cursor })
    const route = { server: this.#node.url, path: context.path, token: context.token, signal: current.signal }
    const wanted = { channels, patterns: this.#patterns, from: this.#cursor, limit: random.pick([1, 3, 10, 500]) }

    try {
      for await (const entries of transports[transport]({ ...route, ...wanted, isMessageId: this.#isAtMessage })) {
        const isFullyHandled = this.#handle(entries, at)
        if (!isFullyHandled) return
        responsesLeft--
        if (responsesLeft === 0 || this.#missing.size === 0) return
      }
    } catch (error) {
      if (current.signal.aborted) return
      context.recorder.add({ type: 'failed', ...at, why: messageOf(error) })
      await sleep(random.between(pauseMs.least, pauseMs.most))
    } finally {
      clearTimeout(timer)
      current.abort()
    }
  }

  /**
   * Records the messages and other events of one response. To simulate an interrupted client, it sometimes discards the
   * rest of the response and returns false. The nodes must then deliver the discarded events again.
   */
  #handle(entries: readonly ReceivedEntry[], at: SubscriberLocation): boolean {
    const { random } = this.options
    const count = random.chance(0.05) ? random.whole(1, entries.length) : entries.length

    // An empty response to a poll from a cursor means that the node has no further messages for this subscriber.
    const cursor = entries[0]?.cursor
    const isEmptyPoll = at.transport === 'poll' && !entries[0]?.event
    if (isEmptyPoll && cursor !== undefined && this.#cursor !== 'now')
      this.options.context.recorder.add({ type: 'position', ...at, cursor, isEnd: true })
    for (const entry of entries.slice(0, count)) this.#handleEntry(entry, at)
    return count === entries.length
  }

  #handleEntry({ event, cursor }: ReceivedEntry, at: SubscriberLocation): void {
    const { recorder } = this.options.context
    if (event?.type === 'message') this.#handleMessage(event, at)
    else if (event) recorder.add({ ...event, type: 'gap', ...at })
    else if (cursor !== undefined && cursor !== this.#cursor) recorder.add({ type: 'position', ...at, cursor })
    if (cursor === undefined) return
    this.#cursor = cursor
    this.#isAtMessage = event?.type === 'message'
    this.#based.settle()
  }

  #handleMessage(event: Message, at: SubscriberLocation): void {
    const { context, onMessage } = this.options
    const { id, channel, channels, late } = event
    const message = String(event.message['n'])
    const text = publishedText(event)
    const isAltered = context.texts.get(message) !== text
    context.recorder.add({
      type: 'deliver',
      ...at,
      message,
      id,
      channel,
      ...(channels && { channels }),
      sum: computeChecksum(text),
      ...(late ? { late } : {}),
      ...(isAltered ? { text: event.text ?? '' } : {}),
    })
    this.#missing.delete(message)
    onMessage()
  }
}
