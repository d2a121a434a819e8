import type { Socket } from 'node:net'
import type { RawData, WebSocket } from 'ws'
import { badFrame, PeerError } from './close-codes.js'
import type { Handshake, Hello } from './handshake.js'
import type { PeerOptions } from './limits.js'
import { frameOf } from './link.js'

const tooManyBytes = (): PeerError => badFrame('too much before the proof')

export interface HandshakeSessionEvents {
  /** The peer has named itself, without proof. A returned refusal ends the handshake. */
  met(hello: Hello): PeerError | undefined
  /** The accepting side has verified the peer and may decide later. The dialling side does not decide. */
  admit?(hello: Hello, decide: (refusal: PeerError | undefined) => void): void
  /** Both sides are verified. The socket is now a link, and its next frame is a message. */
  greeted(hello: Hello): void
  /** This side refused the peer and closed the socket. */
  refused(refusal: PeerError): void
}

interface HandshakeSessionOptions {
  readonly socket: WebSocket
  readonly raw: Socket
  readonly handshake: Handshake
  readonly options: PeerOptions
  readonly on: HandshakeSessionEvents
}

/**
 * Runs a handshake on a new WebSocket.
 * Until it ends, received bytes are counted at the socket, because the WebSocket accepts frames as large as those of
 * peers.
 */
export class HandshakeSession {
  readonly #dependencies: HandshakeSessionOptions
  #hello: Hello | undefined
  #isDeciding = false
  #isOver = false
  #isVerified = false
  #receivedBytes = 0
  readonly #onFrame: (data: RawData, isBinary: boolean) => void
  readonly #onData: (chunk: Buffer) => void

  constructor(dependencies: HandshakeSessionOptions) {
    this.#dependencies = dependencies
    this.#onFrame = (data, isBinary) => this.#receive(frameOf(data, isBinary))
    this.#onData = (chunk) => this.#count(chunk.length)
    dependencies.socket.on('message', this.#onFrame)
    // Add this listener after the WebSocket's own. Bytes after the last frame of the handshake belong to the link.
    dependencies.raw.on('data', this.#onData)
    if (dependencies.handshake.role === 'dial') dependencies.socket.send(dependencies.handshake.hello)
  }

  /** Closes the socket with this reason, unless the handshake has ended. */
  refuse(refusal: PeerError): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#dependencies.socket.off('message', this.#onFrame)
    this.#dependencies.socket.close(refusal.code)
    this.#dependencies.on.refused(refusal)
  }

  #count(length: number): void {
    this.#receivedBytes += length
    if (this.#isVerified || this.#receivedBytes <= this.#dependencies.options.preauthBytes) return
    this.refuse(tooManyBytes())
    // The WebSocket would still buffer data. The close timeout destroys the socket.
    this.#dependencies.socket.pause()
  }

  #receive(frame: Uint8Array | PeerError): void {
    if (this.#isOver) return
    const refusal = frame instanceof PeerError ? frame : this.#handle(frame)
    if (refusal) this.refuse(refusal)
  }

  #handle(frame: Uint8Array): PeerError | undefined {
    if (frame.length > this.#dependencies.options.preauthBytes) return tooManyBytes()
    if (this.#isDeciding) return badFrame('a frame too early')
    return this.#hello ? this.#verify(this.#hello, frame) : this.#readHello(frame)
  }

  #readHello(frame: Uint8Array): PeerError | undefined {
    const { socket, handshake, on } = this.#dependencies
    const hello = handshake.meet(frame)
    if (hello instanceof PeerError) return hello
    this.#hello = hello
    // The dialling side always learns which node it reached, because it may be itself.
    if (handshake.role === 'accept') socket.send(handshake.hello)
    const refusal = on.met(hello)
    if (!refusal && handshake.role === 'dial') socket.send(handshake.proof())
    return refusal
  }

  #verify(hello: Hello, frame: Uint8Array): PeerError | undefined {
    const { socket, handshake, on } = this.#dependencies
    const refusal = handshake.verify(frame)
    if (refusal) return refusal
    if (!on.admit) {
      this.#finish(hello)
      return undefined
    }
    this.#isDeciding = true
    on.admit(hello, (objection) => {
      if (this.#isOver || socket.readyState !== socket.OPEN) return
      if (objection) {
        this.refuse(objection)
        return
      }
      socket.send(handshake.proof())
      this.#finish(hello)
    })
    return undefined
  }

  #finish(hello: Hello): void {
    this.#isOver = true
    this.#isVerified = true
    this.#dependencies.socket.off('message', this.#onFrame)
    this.#dependencies.raw.off('data', this.#onData)
    this.#dependencies.on.greeted(hello)
  }
}
