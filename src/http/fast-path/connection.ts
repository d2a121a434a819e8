import { performance } from 'node:perf_hooks'
import { flow } from '../../runtime/node-internals/read-in-turns.js'
import type { SocketReader } from '../../runtime/node-internals/socket-reader.js'
import { isFull } from '../../runtime/node-internals/write-socket.js'
import { stretchMax } from '../../runtime/work-queue.js'
import { Body } from '../body.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'
import { unknownSender } from '../inbound.js'
import type { FastConnections } from './connections.js'
import { FastRequest } from './fast-request.js'
import { headEnd, maxHeadLength, type RequestHead } from './known-heads.js'

/** Input up to this size is converted to a string, so that it can be compared with the last polls. */
export const maxTextLength = 4096

/** Heap of a request without its head, in bytes. */
const requestBytes = 300

/** A request whose head and a part of its body have arrived. */
interface PartialRequest {
  readonly head: RequestHead
  readonly size: number
  /** All bytes so far, including the head, so that node:http could still read them. */
  readonly bytes: Body
  readonly sinceMs: number
}

/**
 * Reads a connection as long as it recognises each request. Node:http reads everything from the first other request on.
 * 1. A request is handled only when it has arrived as a whole. Until then, node:http can still read its bytes.
 * 2. Responses are written in the order of the requests, also after node:http has taken over.
 */
export class FastConnection {
  /** Time of the last response. A whole number takes no memory of its own. */
  #restMs = Math.ceil(performance.now())
  #hasReceived = false
  #partial: PartialRequest | undefined
  /** The last head that was recognised. */
  #lastHead: RequestHead | undefined
  /** Input that is read when the socket accepts more responses. */
  #held: Buffer | undefined
  /** True if the socket keeps that input and emits it again. */
  #isReturned = false
  #isHandedOver = false
  /** Number of reasons not to read. */
  #pauses = 0
  /** Called when every request that was recognised has its response. */
  onIdle: (() => void) | undefined

  constructor(
    private readonly context: ServerContext,
    readonly connection: Connection,
    private readonly host: Pick<FastConnections, 'handOver' | 'refuseIncomplete'>,
    readonly reader: SocketReader,
  ) {}

  /** Since when the client owes the first byte or the rest of a request. */
  get dueSinceMs(): number | undefined {
    if (this.#isHandedOver) return undefined
    return this.#partial ? this.#partial.sinceMs : this.#hasReceived ? undefined : this.#restMs
  }

  get isReceiving(): boolean {
    return this.#partial !== undefined
  }

  /** Since when the client has had all its responses. */
  get idleSinceMs(): number | undefined {
    const isBusy = this.#isHandedOver || this.#partial || this.#held || this.#isReturned || this.connection.first
    return isBusy ? undefined : this.#restMs
  }

  /** Handles the first `size` bytes. The buffer is reused after this call, so incomplete requests are copied. */
  received(bytes: Buffer, size: number): void {
    this.#hasReceived = true
    const isFresh = !this.#isReturned
    this.#isReturned = false
    if (this.connection.isReadClosed || this.#isHandedOver) return
    if (this.#held) this.#held = Buffer.concat([this.#held, bytes.subarray(0, size)])
    else if (this.#partial) this.#receive(this.#partial, bytes.subarray(0, size))
    else this.#read(bytes, size, isFresh)
  }

  /** The client has closed its sending side. */
  ended(): void {
    const { connection } = this
    this.context.writeBatch.flush()
    if (this.#partial && !connection.first) this.host.refuseIncomplete(this)
    else connection.finish()
    this.onIdle = () => connection.finishIfDue()
  }

  /** Stops reading, for example while a poll waits for its turn. Otherwise a client could queue polls without limit. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    this.#pauses--
    if (!this.#isFull()) this.drained()
  }

  /** Stops reading for this time, and then until other deferred work is done. */
  rest(ms = 0): void {
    this.pause()
    const resume = (): void => this.context.workQueue.later(() => this.resume())
    if (ms > 0) setTimeout(resume, ms).unref()
    else resume()
  }

  #isFull(): boolean {
    return this.#pauses > 0 || isFull(this.connection.socket)
  }

  /** The socket accepts responses again. */
  drained(): void {
    if (this.connection.isReadClosed) return
    const held = this.#held
    this.#held = undefined
    if (held) this.#read(held, held.length, false)
    if (!this.#held) this.connection.socket.resume()
    // The socket would emit the input in the next tick, where the work queue does not count its time.
    if (this.#isReturned) flow(this.connection.socket)
  }

  /** Drops an incomplete request. */
  drop(): void {
    this.#partial?.bytes.release()
    this.#partial = undefined
  }

  /** The system has taken a response. */
  rested(nowMs: number): void {
    this.#restMs = Math.ceil(nowMs)
  }

  /** Writes the responses that are ready, up to the first that is not. */
  writeInOrder(): void {
    for (const each of this.connection.pending) {
      if (!(each instanceof FastRequest) || each.reply === undefined) break
      each.writeInTurn()
    }
    if (!this.hasUnwritten) this.onIdle?.()
  }

  /** True while a request has no response, or one that waits for earlier ones. */
  get hasUnwritten(): boolean {
    return this.connection.pending.some((each) => each instanceof FastRequest && !each.isWritten)
  }

  /** Reads the first `size` bytes. `isFresh`: they have just arrived, and their buffer is reused. */
  #read(bytes: Buffer, size: number, isFresh: boolean): void {
    const { connection } = this
    const { repeatedPolls, workQueue } = this.context
    const text = size > maxTextLength ? '' : bytes.toString('latin1', 0, size)
    const repeated = repeatedPolls.of(text)
    if (repeated && this.#isOpen() && !this.#isFull()) {
      this.#newRequest(repeated.head).repeat(repeated.command)
      return
    }
    for (
      let at = 0, left = isFresh && workQueue.isBusy ? 1 : stretchMax;
      at < size && !connection.isReadClosed;
      left--
    ) {
      if (left === 0 || (at > 0 && workQueue.isOver(workQueue.untilMs()))) this.rest()
      if (this.#isFull()) {
        this.#hold(bytes.subarray(at, size), isFresh)
        return
      }
      const head = text === '' ? this.#recogniseIn(bytes, at, size) : this.#recognise(text, at)
      if (!head || !this.#isOpen()) {
        this.#handOverSoon(bytes.subarray(at, size), isFresh)
        return
      }
      const end = at + head.size + head.length
      if (end > size) {
        this.#gather(head, bytes.subarray(at, size))
        return
      }
      const poll = this.#newRequest(head).begin(bytes, at + head.size, end, text)
      // The next input may be the same if it holds nothing else.
      if (poll && text !== '' && at === 0 && end === size) repeatedPolls.note(text, head, poll)
      at = end
    }
  }

  /** Finds the head in input that was not converted to a string as a whole. */
  #recogniseIn(bytes: Buffer, at: number, size: number): RequestHead | undefined {
    const last = this.#lastHead
    if (last && bytes.toString('latin1', at, at + last.size) === last.text) return last
    return this.#recognise(bytes.toString('latin1', at, Math.min(size, at + maxHeadLength)), 0)
  }

  /** Clients send the same head again and again, so the last one is compared first. */
  #recognise(text: string, at: number): RequestHead | undefined {
    const last = this.#lastHead
    if (last && text.startsWith(last.text, at)) return last
    const end = text.indexOf(headEnd, at)
    const head = end < 0 ? undefined : this.context.knownHeads.of(text.slice(at, end + headEnd.length))
    this.#lastHead = head?.text === '' ? undefined : head
    return head
  }

  /** False if requests are refused at the moment. Node:http then sends the error. */
  #isOpen(): boolean {
    const { bus, connections, options } = this.context
    if (this.connection.first && connections.requestMemory.isFull(this.connection, true)) return false
    return bus.serves && !bus.draining && !connections.isClosing && this.connection.waiting < options.pipelineMax
  }

  #newRequest(head: RequestHead): FastRequest {
    const request = new FastRequest(this.context, this, head)
    this.context.counters.requests++
    this.context.counters.fastPath++
    const { last } = this.connection
    if (last) {
      // A head of its own keeps the text from which it was cut.
      const isShared = last instanceof FastRequest && last.head === head
      request.heldBytes = requestBytes + (isShared ? 0 : head.size + maxTextLength)
      this.context.connections.requestMemory.claim(this.connection, request.heldBytes)
    }
    this.connection.add(request)
    return request
  }

  #gather(head: RequestHead, start: Buffer): void {
    const size = head.size + head.length
    const bytes = new Body(size, this.context.inbound, unknownSender)
    this.#partial = { head, size, bytes, sinceMs: performance.now() }
    // `Body` keeps its first chunk without copying it.
    this.#receive(this.#partial, Buffer.from(start))
  }

  #receive(partial: PartialRequest, chunk: Buffer): void {
    const { bytes, size, head } = partial
    const missing = size - bytes.size
    const own = chunk.length > missing ? chunk.subarray(0, missing) : chunk
    if (!this.#isOpen() || !bytes.tryAdd(own)) {
      this.#handOver(Buffer.concat([bytes.take(), chunk]))
      return
    }
    if (bytes.size < size) return
    const whole = bytes.take()
    this.drop()
    this.#newRequest(head).begin(whole, head.size, whole.length)
    const rest = chunk.subarray(own.length)
    if (rest.length > 0) this.#read(rest, rest.length, true)
  }

  /** Keeps input until the socket accepts more responses. */
  #hold(bytes: Buffer, isFresh: boolean): void {
    this.connection.socket.pause()
    this.#isReturned = this.reader.putBack(bytes)
    if (!this.#isReturned) this.#held = isFresh ? Buffer.from(bytes) : bytes
  }

  /** Starting node:http takes as long as several requests, and hundreds of connections may need it at the same moment. */
  #handOverSoon(bytes: Buffer, isFresh: boolean): void {
    const { workQueue } = this.context
    if (isFresh && workQueue.isOver(workQueue.untilMs())) {
      this.pause()
      this.#hold(bytes, true)
      workQueue.begin(() => this.resume())
    } else this.#handOver(bytes)
  }

  #handOver(bytes: Buffer): void {
    this.drop()
    this.#isHandedOver = true
    this.context.writeBatch.flush()
    this.host.handOver(this, bytes)
  }
}
