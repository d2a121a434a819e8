import type { RawData, WebSocket } from 'ws'
import type { NodeId } from '../../core/log/node-id.js'
import type { Message } from '../../core/peer-messages.js'
import { decode } from '../wire/codec.js'
import { badFrame, closeCodes, PeerError } from '../wire/peer-error.js'
import type { PeerOptions } from './limits.js'

/** The authenticated peer of a link. */
export interface PeerInfo {
  readonly id: NodeId
  readonly name: string
  readonly address: string
  readonly dialled: boolean
  /** It follows other nodes, and is not a member. */
  readonly observes: boolean
  readonly protocol: number
}

interface LinkDependencies {
  readonly socket: WebSocket
  readonly partner: PeerInfo
  readonly options: PeerOptions
  readonly on: LinkEvents
}

export interface LinkEvents {
  message(link: Link, message: Message): void
  /** The peer sent an invalid message. The link is still open. */
  broken(link: Link, refusal: PeerError): void
  /** The send queue is full and the link is closing. */
  full(link: Link): void
  closed(link: Link, code: number): void
}

/** Returns the size of a frame's header. Frames of the dialling side also contain a mask. */
const headerBytes = (bytes: number, isMasked: boolean): number =>
  (bytes < 126 ? 2 : bytes < 65_536 ? 4 : 10) + (isMasked ? 4 : 0)

/** Checks during `silentMs`: one every 250 ms by default. */
export const checksUntilSilent = 32
/** After this many checks without a received frame, the link is pinged. */
const pingAfter = 2
/** After this many checks, it counts as silent: one second by default. */
const quietAfter = 4
/**
 * Until this check, each one tries a second link; by default, this lasts until the peer is suspect. After it, every
 * fourth does.
 */
const eagerChecks = 16

/** Returns the bytes of a binary frame. Refuses text frames. */
export const frameOf = (data: RawData, isBinary: boolean): Uint8Array | PeerError =>
  isBinary && data instanceof Uint8Array ? data : badFrame('a frame of text')

/**
 * An authenticated WebSocket to one peer.
 * If the send queue is full, the link is closed; the cluster excludes the slow peer, which catches up later.
 * Heartbeats decide whether the peer is alive. This class only detects a broken connection, because TCP retries ever
 * more rarely.
 */
export class Link {
  readonly partner: PeerInfo
  readonly #socket: WebSocket
  readonly #options: PeerOptions
  readonly #on: LinkEvents
  #ignoresMessages = false
  #silentChecks = 0
  /** When the link must end, by `performance.now()`, because a reload may have removed its secret or CA. */
  endMs = Number.POSITIVE_INFINITY

  constructor({ socket, partner, options, on }: LinkDependencies) {
    this.#socket = socket
    this.partner = partner
    this.#options = options
    this.#on = on
    this.#socket.on('message', (data, isBinary) => this.#receive(frameOf(data, isBinary)))
    this.#socket.on('pong', () => {
      this.#silentChecks = 0
    })
    this.#socket.on('close', (code) => this.#on.closed(this, code))
  }

  get open(): boolean {
    return this.#socket.readyState === this.#socket.OPEN
  }

  /** True if nothing, not even a pong, has arrived for about a second. */
  get isQuiet(): boolean {
    return this.#silentChecks >= quietAfter
  }

  /** True if the peer must prove itself again on a new link. */
  get isOutdated(): boolean {
    return this.endMs !== Number.POSITIVE_INFINITY
  }

  /** True if it is time to try a second link to this peer. */
  get wantsAnother(): boolean {
    if (this.isOutdated) return this.open
    return this.isQuiet && this.open && (this.#silentChecks < eagerChecks || this.#silentChecks % 4 === 0)
  }

  /** Unsent bytes. */
  get queued(): number {
    return this.#socket.bufferedAmount
  }

  /** Sends a frame. Returns its size on the wire, or 0 if it was not sent. */
  send(bytes: Uint8Array): number {
    if (!this.open) return 0
    if (this.queued + bytes.length <= this.#options.queueBytes) {
      this.#socket.send(bytes)
      return bytes.length + headerBytes(bytes.length, this.partner.dialled)
    }
    this.close(closeCodes.tryLater, 'queue full')
    this.#on.full(this)
    return 0
  }

  /** Closes the link. Messages that the peer sent before it notices are still handled. */
  close(code: number, reason: string): void {
    this.#socket.close(code, reason)
  }

  /** Closes the link and ignores further messages. */
  cut(code: number): void {
    this.#ignoresMessages = true
    this.close(code, '')
  }

  /** Sends a ping and reports once whether the peer answers in time. Destroys the link if it does not. */
  probe(answer: (alive: boolean) => void): void {
    const socket = this.#socket
    if (!this.open) {
      answer(false)
      return
    }
    const finish = (alive: boolean) => (): void => {
      clearTimeout(timer)
      socket.off('pong', live)
      socket.off('close', dead)
      if (!alive) socket.terminate()
      answer(alive)
    }
    const live = finish(true)
    const dead = finish(false)
    const timer = setTimeout(dead, this.#options.probeMs)
    socket.on('pong', live)
    socket.on('close', dead)
    socket.ping()
  }

  /**
   * Checks the link. Called at equal intervals.
   * It counts calls instead of reading a clock. After a pause of the process, links therefore do not all look silent.
   */
  check(): void {
    this.#silentChecks++
    if (this.#silentChecks > checksUntilSilent) this.#socket.terminate()
    else if (this.#silentChecks >= pingAfter && this.open) this.#socket.ping()
  }

  #receive(frame: Uint8Array | PeerError): void {
    this.#silentChecks = 0
    if (this.#ignoresMessages) return
    const message = frame instanceof PeerError ? frame : decode(frame)
    if (message instanceof PeerError) this.#on.broken(this, message)
    else this.#on.message(this, message)
  }
}
