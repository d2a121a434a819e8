// One authenticated WebSocket to a peer: it sends and decodes frames, and notices when the connection has gone silent.
import type { Duplex } from 'node:stream'
import type { RawData, WebSocket } from 'ws'
import type { KnownMember, LinkMessage } from '../../../core/peer-messages.js'
import { decode, InPlaceDecoder } from '../wire/codec.js'
import { badFrame, closeCodes, PeerError } from '../wire/peer-error.js'
import { createFrame, type FrameSplitter, sizeOfFrame } from './frames.js'
import type { PeerOptions } from './limits.js'

/** What the handshake has established about the peer of a link. */
export interface PeerInfo extends Pick<KnownMember, 'id' | 'name' | 'address'> {
  readonly dialled: boolean
  /** True if the peer is an observer: it copies messages and serves clients, but is not a cluster member. */
  readonly observes: boolean
  readonly protocol: number
}

/** A WebSocket whose handshake has succeeded, together with its underlying socket and the identity of the peer. */
export interface PeerConnection {
  readonly socket: WebSocket
  readonly raw: Duplex
  readonly frames: FrameSplitter
  readonly peer: PeerInfo
}

export interface LinkEvents {
  onMessage(link: Link, message: LinkMessage): void
  /** Called when bytes have arrived on the link since the last periodic check, but no complete frame has. */
  onPartialFrame(link: Link): void
  /** Called when the peer has sent an invalid message. The link is still open at that point. */
  onProtocolError(link: Link, refusal: PeerError): void
  /** Called when the link's send queue has overflowed, and the link is being closed. */
  onOverflow(link: Link): void
  onClose(link: Link, code: number): void
}

/**
 * For a payload of up to this many bytes, copying the header and the payload into one buffer is cheaper than the two
 * corked writes that the `ws` library makes.
 */
export const maxShortFrameBytes = 4000

/**
 * A link is dropped after this many periodic checks without received bytes. The checks are spread over `silentMs`,
 * which gives one every 250 ms by default.
 */
export const checksUntilSilent = 32
/** A link is pinged after this many periodic checks without received bytes. */
const pingAfter = 2
/** A link counts as quiet after this many periodic checks without received bytes, which is one second by default. */
const quietAfter = 4
/**
 * Limits how often a silent link is redialled. For this many periodic checks without a received frame, every check
 * tries to open a replacement link. After that, only every fourth check does.
 */
const eagerChecks = 16

/** Returns the bytes of a binary WebSocket frame, or an error for a text frame. */
export const readFrame = (data: RawData, isBinary: boolean): Uint8Array | PeerError =>
  isBinary && data instanceof Uint8Array ? data : badFrame('a frame of text')

/**
 * An authenticated WebSocket to one peer. If its send queue overflows, the link is closed, and the cluster excludes the
 * slow peer until it has caught up. The class uses pings to detect a broken connection sooner than TCP would. It does
 * not decide whether the peer itself is alive; the cluster's heartbeats do that.
 */
export class Link {
  readonly peer: PeerInfo
  /** Resolves when the socket has closed. */
  readonly closed: Promise<void>
  readonly #socket: WebSocket
  readonly #raw: Duplex
  readonly #options: PeerOptions
  readonly #on: LinkEvents
  #ignoresMessages = false
  #silentChecks = 0
  /** True if a whole frame has arrived since the last periodic check. */
  #hadFrame = true
  /**
   * The deadline for closing this link, by `performance.now()`. It is Infinity unless a reload has removed a secret or
   * CA, which the peer may have used to authenticate.
   */
  endMs = Number.POSITIVE_INFINITY

  constructor({ socket, raw, frames, peer }: PeerConnection, options: PeerOptions, on: LinkEvents) {
    this.#socket = socket
    this.#raw = raw
    this.peer = peer
    this.#options = options
    this.#on = on
    this.#socket.on('message', (data, isBinary) => {
      const frame = readFrame(data, isBinary)
      this.#receive(frame instanceof PeerError ? frame : decode(frame))
    })
    // Any received bytes show that the link is working. Waiting for a complete frame would not do, because one large
    // frame may take seconds on a slow link.
    const onInput = (): void => {
      this.#silentChecks = 0
    }
    raw.on('data', onInput)
    const decoder = new InPlaceDecoder()
    frames.listener = { onInput, onMessage: (bytes, start, end) => this.#receive(decoder.decode(bytes, start, end)) }
    for (const event of ['ping', 'pong'])
      this.#socket.on(event, () => {
        this.#hadFrame = true
      })
    this.#socket.on('error', () => {
      this.#ignoresMessages = true
    })
    this.#socket.on('close', (code) => this.#on.onClose(this, code))
    this.closed = new Promise((resolve) => socket.on('close', () => resolve()))
  }

  get open(): boolean {
    return this.#socket.readyState === this.#socket.OPEN
  }

  /** True if nothing, not even a pong, has arrived for about a second. */
  get isQuiet(): boolean {
    return this.#silentChecks >= quietAfter
  }

  /** True if a reload has removed a secret or CA, so that the peer must authenticate again on a new link. */
  get isOutdated(): boolean {
    return this.endMs !== Number.POSITIVE_INFINITY
  }

  /**
   * True if the node should now try to open a replacement for this link, because the link is silent or must be
   * authenticated again.
   */
  get needsReplacement(): boolean {
    if (this.isOutdated) return this.open
    const isDue = this.#silentChecks < eagerChecks || this.#silentChecks % 4 === 0
    return this.isQuiet && this.open && isDue
  }

  /** The number of bytes in this link's send queue. */
  get queuedBytes(): number {
    return this.#socket.bufferedAmount
  }

  /** Sends a frame, and returns its size on the wire. Returns 0 if the link is closed or its queue is full. */
  send(bytes: Uint8Array): number {
    if (!this.open) return 0
    if (this.queuedBytes + bytes.length <= this.#options.maxQueueBytes) {
      // Writing frames straight to the TCP socket cannot reorder them with frames sent through the `ws` library,
      // because `ws` has no send queue of its own while compression is off.
      if (bytes.length <= maxShortFrameBytes) this.#raw.write(createFrame(bytes, this.peer.dialled))
      else this.#socket.send(bytes)
      return sizeOfFrame(bytes.length, this.peer.dialled)
    }
    this.close(closeCodes.tryLater, 'queue full')
    this.#on.onOverflow(this)
    return 0
  }

  /** Closes the link. Messages that the peer sends before it notices the close are still handled. */
  close(code: number, reason: string): void {
    this.#socket.close(code, reason)
  }

  /** Ends the connection immediately, and discards what has not been sent. */
  destroy(): void {
    this.#socket.terminate()
  }

  /** Closes the link, and ignores any messages that still arrive on it. */
  abort(code: number): void {
    this.#ignoresMessages = true
    this.close(code, '')
  }

  /**
   * Pings the peer, and calls `onResult` exactly once, with true if the pong has arrived in time. Otherwise the link is
   * destroyed.
   */
  probe(onResult: (alive: boolean) => void): void {
    const socket = this.#socket
    if (!this.open) {
      onResult(false)
      return
    }
    const finish = (alive: boolean) => (): void => {
      clearTimeout(timer)
      socket.off('pong', live)
      socket.off('close', dead)
      if (!alive) socket.terminate()
      onResult(alive)
    }
    const live = finish(true)
    const dead = finish(false)
    const timer = setTimeout(dead, this.#options.probeMs)
    socket.on('pong', live)
    socket.on('close', dead)
    socket.ping()
  }

  /**
   * Pings a silent link, and eventually drops it. This method is called at fixed intervals, and counts those calls
   * instead of reading a clock, so that a pause of this process does not make all links look silent.
   */
  check(): void {
    if (this.#silentChecks === 0 && !this.#hadFrame) this.#on.onPartialFrame(this)
    this.#hadFrame = false
    this.#silentChecks++
    if (this.#silentChecks > checksUntilSilent) this.#socket.terminate()
    else if (this.#silentChecks >= pingAfter && this.open) this.#socket.ping()
  }

  /** Passes on a message, or reports that the peer has broken the protocol. */
  #receive(message: LinkMessage | PeerError): void {
    this.#hadFrame = true
    if (this.#ignoresMessages) return
    if (message instanceof PeerError) this.#on.onProtocolError(this, message)
    else this.#on.onMessage(this, message)
  }
}
