// The handshake by which two nodes prove to each other that they know the cluster's secret, without revealing it.
//
// It is a mutual challenge-response with HMAC-SHA256. `PeerHandshake` computes and checks the frames, and
// `HandshakeExchange` exchanges them on a WebSocket. The socket is used for cluster traffic only after both nodes are
// authenticated. Until then, a peer may send only a few kilobytes.
import { createHmac, timingSafeEqual } from 'node:crypto'
import type { Socket } from 'node:net'
import type { RawData, WebSocket } from 'ws'
import { attempt, packValue, unpack } from '../wire/codec.js'
import { array, bytes, count, flag, nodeId, struct, text } from '../wire/fields.js'
import { badFrame, closeCodes, PeerError, secretsDiffer } from '../wire/peer-error.js'
import { FrameSplitter } from './frames.js'
import type { PeerOptions } from './limits.js'
import { type PeerConnection, type PeerInfo, readFrame } from './link.js'

export const nonceBytes = 32

const magic = 'carillon'
const proofBytes = 32

export type Role = 'dial' | 'accept'

/**
 * The first frame of the handshake, in which a node describes itself. The HMAC that the node sends afterwards covers
 * all of these fields.
 */
export interface Hello extends Pick<PeerInfo, 'id' | 'name' | 'address' | 'observes'> {
  readonly cluster: string
  readonly nonce: Uint8Array
}

const hello = struct<Hello>({
  cluster: text(512, 1),
  id: nodeId,
  name: text(512),
  address: text(512),
  nonce: bytes(nonceBytes, nonceBytes),
  observes: flag,
})

const proof = struct<{ mac: Uint8Array }>({ mac: bytes(0, proofBytes) })

/**
 * The logic of one side of a handshake, without any I/O. The nodes first exchange hellos and then proofs, and the
 * dialling node goes first each time. A proof is an HMAC over the sender's role and both hellos, so it cannot be
 * replayed in another handshake or reflected back to its sender. If no secret is configured, the proofs are empty.
 */
export class PeerHandshake {
  readonly hello: Uint8Array
  /** The protocol version, on which the two nodes have agreed in the headers of the WebSocket upgrade. */
  readonly protocol: number
  readonly role: Role
  readonly #cluster: string
  readonly #secrets: readonly Uint8Array[]
  #theirHello: Uint8Array = new Uint8Array()
  /**
   * The secret, among those that this node accepts, that matched the peer's proof (HMAC). This node uses the same
   * secret for its own proof.
   */
  #provenSecret: Uint8Array | undefined

  constructor(options: { role: Role; self: Hello; secrets: readonly Uint8Array[]; protocol: number }) {
    this.protocol = options.protocol
    this.role = options.role
    this.#cluster = options.self.cluster
    this.#secrets = options.secrets
    this.hello = packValue([magic, options.protocol, ...(hello.pack(options.self) as unknown[])])
  }

  /**
   * Parses the peer's hello, and keeps it for the proofs. Returns an error if it is invalid or names another cluster.
   */
  readHello(frame: Uint8Array): Hello | PeerError {
    const theirs = attempt(() => parseHello(frame, this.protocol))
    if (theirs instanceof PeerError) return theirs
    if (theirs.cluster !== this.#cluster) return new PeerError(closeCodes.wrongCluster, 'another cluster')
    this.#theirHello = frame
    return theirs
  }

  /**
   * Returns the frame that proves that this node knows the cluster's secret. If the peer has already authenticated
   * itself, the proof uses the peer's secret, and otherwise this node's first secret.
   */
  createProof(): Uint8Array {
    const secret = this.#provenSecret ?? this.#secrets[0]
    const mac = secret ? this.#computeMac(secret, this.role) : new Uint8Array()
    return packValue(proof.pack({ mac }))
  }

  /**
   * Checks the peer's proof. Any of this node's secrets may match, which lets operators rotate the secret one node at a
   * time.
   */
  verify(frame: Uint8Array): PeerError | undefined {
    const theirs = attempt(() => proof.parse(unpack(frame)))
    if (theirs instanceof PeerError) return theirs
    const role = otherRole(this.role)
    const matching = this.#secrets.filter((secret) => isSame(theirs.mac, this.#computeMac(secret, role)))
    this.#provenSecret = matching[0]

    const neitherHasSecret = this.#secrets.length === 0 && theirs.mac.length === 0
    if (this.#provenSecret || neitherHasSecret) return undefined
    return new PeerError(closeCodes.wrongSecret, secretsDiffer)
  }

  /**
   * Computes the proof of the node with this role: an HMAC of the role and of both hellos, the dialling node's first.
   */
  #computeMac(secret: Uint8Array, role: Role): Uint8Array {
    const dialler = this.role === 'dial' ? this.hello : this.#theirHello
    const accepter = this.role === 'dial' ? this.#theirHello : this.hello
    const mac = createHmac('sha256', secret).update(role)
    for (const part of [dialler, accepter]) mac.update(encodeLength(part)).update(part)
    return mac.digest()
  }
}

/** Compares two proofs in constant time, so that the timing reveals nothing about the expected proof. */
const isSame = (a: Uint8Array, b: Uint8Array): boolean => a.length === b.length && timingSafeEqual(a, b)

const tooManyBytes = (): PeerError => badFrame('too many bytes before authentication')

export interface HandshakeEvents {
  /** Called when the peer has sent its hello, which is not verified yet. Returning an error ends the handshake. */
  onHello(hello: Hello): PeerError | undefined
  /**
   * Called on the accepting side once the peer is verified. The listener calls `decide`, perhaps later, to accept or
   * refuse the link.
   */
  admit?(hello: Hello, decide: (refusal: PeerError | undefined) => void): void
  /** Called when both nodes are authenticated. From now on, the socket carries cluster messages. */
  onAuthenticated(connection: PeerConnection): void
  /** Called when this node has refused the peer and closed the socket. */
  onRefused(refusal: PeerError): void
}

interface HandshakeExchangeOptions {
  readonly socket: WebSocket
  readonly raw: Socket
  readonly handshake: PeerHandshake
  readonly options: PeerOptions
  readonly on: HandshakeEvents
}

/**
 * Runs a handshake on a new WebSocket. It limits how much the unauthenticated peer may send by counting bytes on the
 * underlying TCP socket. The WebSocket's own size limit does not help, because it is set for the large frames of
 * authenticated peers.
 */
export class HandshakeExchange {
  #hello: Hello | undefined
  #isDeciding = false
  #isOver = false
  #isVerified = false
  #receivedBytes = 0
  readonly #frames: FrameSplitter
  readonly #onFrame = (data: RawData, isBinary: boolean): void => this.#receive(readFrame(data, isBinary))
  readonly #onData = (chunk: Buffer): void => this.#count(chunk.length)

  constructor(private readonly dependencies: HandshakeExchangeOptions) {
    this.#frames = new FrameSplitter(dependencies.raw)
    dependencies.socket.on('message', this.#onFrame)
    // Count the received bytes. This listener must run after the WebSocket's own, so that bytes that arrive together
    // with the last handshake frame do not count against the limit for unauthenticated peers.
    dependencies.raw.on('data', this.#onData)
    if (dependencies.handshake.role === 'dial') dependencies.socket.send(dependencies.handshake.hello)
  }

  /** Closes the socket with this error, unless the handshake has already ended. */
  refuse(refusal: PeerError): void {
    if (this.#isOver) return
    this.#isOver = true
    this.dependencies.socket.off('message', this.#onFrame)
    this.dependencies.socket.close(refusal.code)
    this.dependencies.on.onRefused(refusal)
  }

  /** Counts received bytes, and refuses a peer that sends more than `maxPreauthBytes` before it is authenticated. */
  #count(length: number): void {
    this.#receivedBytes += length
    if (this.#isVerified || this.#receivedBytes <= this.dependencies.options.maxPreauthBytes) return
    this.refuse(tooManyBytes())
    // Stop reading, or the WebSocket would go on buffering data until its close timeout destroys the socket.
    this.dependencies.socket.pause()
  }

  #receive(frame: Uint8Array | PeerError): void {
    if (this.#isOver) return
    const refusal = frame instanceof PeerError ? frame : this.#handle(frame)
    if (refusal) this.refuse(refusal)
  }

  /**
   * Handles the peer's next frame: first its hello, and then its proof. Returns an error if the peer must be refused.
   */
  #handle(frame: Uint8Array): PeerError | undefined {
    if (frame.length > this.dependencies.options.maxPreauthBytes) return tooManyBytes()
    if (this.#isDeciding) return badFrame('a frame too early')
    return this.#hello ? this.#verify(this.#hello, frame) : this.#readHello(frame)
  }

  /** Handles the peer's hello. The accepting node replies with its own hello, and the dialling node with its proof. */
  #readHello(frame: Uint8Array): PeerError | undefined {
    const { socket, handshake, on } = this.dependencies
    const hello = handshake.readHello(frame)
    if (hello instanceof PeerError) return hello
    this.#hello = hello
    // Send our hello before deciding whether to refuse the peer. The dialling node must learn which node it has
    // reached, for example to notice that it has dialled itself.
    if (handshake.role === 'accept') socket.send(handshake.hello)
    const refusal = on.onHello(hello)
    if (!refusal && handshake.role === 'dial') socket.send(handshake.createProof())
    return refusal
  }

  /**
   * Handles the peer's proof. The dialling node is then done. The accepting node first lets `admit` decide whether to
   * keep the link, and then sends its own proof.
   */
  #verify(hello: Hello, frame: Uint8Array): PeerError | undefined {
    const { socket, handshake, on } = this.dependencies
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
      socket.send(handshake.createProof())
      this.#finish(hello)
    })
    return undefined
  }

  /** Ends a successful handshake, and hands the socket over to the listener. */
  #finish({ id, name, address, observes }: Hello): void {
    const { socket, raw, handshake, on } = this.dependencies
    const peer = { id, name, address, observes, dialled: handshake.role === 'dial', protocol: handshake.protocol }
    this.#isOver = true
    this.#isVerified = true
    socket.off('message', this.#onFrame)
    raw.off('data', this.#onData)
    on.onAuthenticated({ socket, raw, frames: this.#frames, peer })
  }
}

/**
 * Parses a peer's hello frame. The protocol number is checked first, because it decides how the other fields are read.
 */
const parseHello = (frame: Uint8Array, protocol: number): Hello => {
  const [theirMagic, theirProtocol, ...fields] = array(unpack(frame), 2, 16)
  if (theirMagic !== magic) throw badFrame('no greeting')
  if (count.parse(theirProtocol) !== protocol)
    throw new PeerError(closeCodes.wrongVersion, `its hello has protocol ${theirProtocol}, but ${protocol} was agreed`)
  return hello.parse(fields)
}

const encodeLength = (part: Uint8Array): Uint8Array => {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(part.length)
  return length
}

const otherRole = (role: Role): Role => (role === 'dial' ? 'accept' : 'dial')
