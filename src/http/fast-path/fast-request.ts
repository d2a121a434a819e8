import { performance } from 'node:perf_hooks'
import type { PollCommand, PollFormat } from '../../api/request.js'
import type { Answer } from '../../core/protocol.js'
import { JsonReader } from '../../json/reader.js'
import { isEmpty, put } from '../../runtime/node-internals/write-socket.js'
import type { Body as ResponseBody } from '../../runtime/rope.js'
import type { PendingWrite } from '../../runtime/write-batch.js'
import type { Identity } from '../access/authenticator.js'
import { BusRequest } from '../bus-request.js'
import type { PendingRequest } from '../connection.js'
import type { ServerContext } from '../context.js'
import type { ErrorResponse } from '../errors.js'
import { json } from '../response.js'
import type { FastConnection } from './connection.js'
import type { RequestHead } from './known-heads.js'

/** A request that the fast path has recognised and received as a whole. It writes its response in the order of the requests. */
export class FastRequest extends BusRequest implements PendingRequest, PendingWrite {
  /** The response from the status line on, until the system has taken it. */
  reply: ResponseBody | undefined
  /** True when the response was passed to the socket. */
  isWritten = false
  #isTracked = false
  /** Bytes that `RequestMemory` counts for it. */
  heldBytes = 0

  constructor(
    context: ServerContext,
    private readonly fastConnection: FastConnection,
    readonly head: RequestHead,
  ) {
    super(context, fastConnection.connection, head.headers, head.route.database)
  }

  get receiving(): boolean {
    return false
  }

  /** Handles the request. Returns a poll that may be repeated when the same bytes come again. */
  begin(bytes: Buffer, from: number, end: number, text = ''): PollCommand | undefined {
    const { kind, action } = this.head.route
    try {
      const identity = this.authenticate(kind)
      if (identity instanceof Promise) this.#await(identity, bytes.subarray(from, end))
      else {
        const { options } = this.context
        this.identity = identity
        if (!this.mustWait(end - from))
          return action(this, new JsonReader(bytes, options, from, end, text)) ?? undefined
        this.#keep(bytes.subarray(from, end))
        this.handle(action)
      }
    } catch (error) {
      this.fail(error)
    }
    return undefined
  }

  /** Handles the request like an earlier one with the same bytes. */
  repeat(command: PollCommand): void {
    try {
      this.poll(command)
    } catch (error) {
      this.fail(error)
    }
  }

  #await(identity: Promise<Identity>, bytes: Buffer): void {
    // Handle a rejection even if adding the body throws.
    identity.then(
      (known) => {
        this.identity = known
        this.handle(this.head.route.action)
      },
      (error) => this.fail(error),
    )
    this.#keep(bytes)
  }

  /** Copies the body, since the next request is read into the same buffer. */
  #keep(bytes: Buffer): void {
    this.body = this.newBody(bytes.length)
    this.body.add(Buffer.from(bytes))
  }

  protected override pauseReading(): void {
    this.fastConnection.pause()
  }

  protected override resumeReading(): void {
    this.fastConnection.resume()
  }

  protected succeed(body: string): void {
    if (this.#hasCommonHead()) this.#send(this.context.replies.ok(body))
    else this.#respond(200, [], body)
  }

  protected deliver(answer: Answer, format: PollFormat, subscribers: number): void {
    const { replies, responseQueue } = this.context
    const length = this.#hasCommonHead()
      ? this.#send(replies.shared(format, answer))
      : this.#respond(200, [], replies.pollBody(format, answer))
    // A response for many subscribers is built only once, so it delays no other poll.
    if (subscribers === 1) responseQueue.built(length)
  }

  refuse(response: ErrorResponse): void {
    if (this.answered) return
    this.dropBody()
    const { counters, publishRate } = this.context
    counters.refuse(response, this.clientAddress)
    // After an error, serve other connections before reading this one again.
    this.fastConnection.rest(publishRate.pauseMs(response, this.connection.address))
    this.#respond(response.status, response.headers, response.body)
  }

  /** True if the headers are the same for all clients. */
  #hasCommonHead(): boolean {
    return !this.context.cors.needsHeaders(this.headers) && !this.isClosing
  }

  #respond(status: number, more: readonly string[], body: ResponseBody): number {
    const { cors, replies } = this.context
    const headers = [...json, ...more, ...cors.headers(this.headers)]
    return this.#send(replies.of({ status, headers, body, last: this.isClosing }))
  }

  /** Returns the length of the response. */
  #send(reply: ResponseBody): number {
    const { length } = reply
    if (this.answered) return 0
    this.answered = true
    this.reply = reply
    this.context.writeBatch.add(this, performance.now())
    return length
  }

  /** Writes the response, unless earlier requests on this connection still wait for theirs. */
  write(nowMs: number): void {
    const { connection, reply } = this
    if (reply === undefined || connection.ended || this.isWritten) return
    if (connection.first === this) this.#write()
    if (this.isWritten && connection.waiting === 1 && isEmpty(connection.socket)) {
      // Nearly always: no other request waits, and the system has taken the whole response.
      connection.remove(this)
      this.context.connections.requestMemory.release(connection, this.heldBytes)
      // This object may be old by now. The garbage collector would copy the response until it collects the object.
      this.reply = undefined
      this.fastConnection.rested(nowMs)
      this.fastConnection.onIdle?.()
      return
    }
    connection.sent(this, reply.length)
    this.fastConnection.writeInOrder()
  }

  /** Passes the response to the socket, and finds out when the system has taken it. */
  writeInTurn(): void {
    if (!this.isWritten) this.#write()
    if (this.#isTracked) return
    this.#isTracked = true
    const { connection } = this
    const size = this.reply?.length ?? 0
    const taken = (): void => {
      connection.taken(this, size)
      this.context.connections.requestMemory.release(connection, this.heldBytes)
      this.fastConnection.rested(performance.now())
    }
    if (isEmpty(connection.socket)) taken()
    else connection.socket.write('', taken)
  }

  #write(): void {
    const { socket } = this.connection
    this.isWritten = true
    if (this.reply !== undefined && !put(socket, this.reply)) socket.pause()
    if (this.isClosing) {
      this.connection.isReadClosed = true
      socket.destroySoon()
    }
  }
}

interface RepeatedPoll {
  /** The whole request. */
  readonly text: string
  readonly head: RequestHead
  readonly command: PollCommand
}

/**
 * The last two polls that were parsed. After each message, all its subscribers send the same next poll, so it is parsed
 * only once. A late subscriber still sends the one before.
 */
export class RepeatedPolls {
  #last: RepeatedPoll | undefined
  #before: RepeatedPoll | undefined

  /** `isOn`: false if the meaning of a request depends on its client. */
  constructor(private readonly isOn: boolean) {}

  of(text: string): RepeatedPoll | undefined {
    if (this.#last?.text === text) return this.#last
    return this.#before?.text === text ? this.#before : undefined
  }

  /** Call it when the options change. */
  forget(): void {
    this.#last = undefined
    this.#before = undefined
  }

  note(text: string, head: RequestHead, command: PollCommand): void {
    if (!this.isOn || head.text === '') return
    this.#before = this.#last
    this.#last = { text, head, command }
  }
}
