import { createHmac, timingSafeEqual } from 'node:crypto'
import type { Socket } from 'node:net'
import type { RawData, WebSocket } from 'ws'
import type { NodeId } from '../../core/log/node-id.js'
import { attempt, packValue, unpack } from '../wire/codec.js'
import { array, bytes, count, flag, nodeId, struct, text } from '../wire/fields.js'
import { badFrame, closeCodes, PeerError, secretsDiffer } from '../wire/peer-error.js'
import type { PeerOptions } from './limits.js'
import { frameOf } from './link.js'

export const nonceBytes = 32

const magic = 'carillon'
const proofBytes = 32

export type Role = 'dial' | 'accept'

/** What a node claims about itself. It is verified by the proof, which covers all fields. */
export interface Hello {
  readonly cluster: string
  readonly id: NodeId
  readonly name: string
  /** host:port at which the node can be dialled. */
  readonly address: string
  readonly nonce: Uint8Array
  /** True for an observer. */
  readonly observes: boolean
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

/** Parses a hello. The protocol number comes first, because it decides how the rest is read. */
const parseHello = (frame: Uint8Array, protocol: number): Hello => {
  const [word, spoken, ...fields] = array(unpack(frame), 2, 16)
  if (word !== magic) throw badFrame('no greeting')
  if (count.parse(spoken) !== protocol)
    throw new PeerError(closeCodes.wrongVersion, `it greets by protocol ${spoken}, not ${protocol}`)
  return hello.parse(fields)
}

const lengthOf = (part: Uint8Array): Uint8Array => {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(part.length)
  return length
}

const otherRole = (role: Role): Role => (role === 'dial' ? 'accept' : 'dial')

/**
 * One side of a handshake, without sockets.
 * The order is: hello of the dialling side, hello of the accepting side, then their proofs.
 * A proof is an HMAC over the role and both hellos. It is valid only for these nodes, cluster, protocol and nonces,
 * and cannot be reflected. Without secrets, proofs are empty.
 */
export class Handshake {
  readonly hello: Uint8Array
  /** Agreed before the handshake; see protocol.ts. */
  readonly protocol: number
  readonly role: Role
  readonly #cluster: string
  readonly #secrets: readonly Uint8Array[]
  #theirHello: Uint8Array = new Uint8Array()
  /** The own secret that the other side has proved. */
  #provenSecret: Uint8Array | undefined

  constructor(options: { role: Role; self: Hello; secrets: readonly Uint8Array[]; protocol: number }) {
    this.protocol = options.protocol
    this.role = options.role
    this.#cluster = options.self.cluster
    this.#secrets = options.secrets
    this.hello = packValue([magic, options.protocol, ...(hello.pack(options.self) as unknown[])])
  }

  meet(frame: Uint8Array): Hello | PeerError {
    const theirs = attempt(() => parseHello(frame, this.protocol))
    if (theirs instanceof PeerError) return theirs
    if (theirs.cluster !== this.#cluster) return new PeerError(closeCodes.wrongCluster, 'another cluster')
    this.#theirHello = frame
    return theirs
  }

  /** Returns a proof with the secret that the other side proved, or with the first own secret. */
  proof(): Uint8Array {
    const secret = this.#provenSecret ?? this.#secrets[0]
    return packValue(proof.pack({ mac: secret ? this.#mac(secret, this.role) : new Uint8Array() }))
  }

  /** Checks the proof of the other side against all own secrets. Secrets can thus be replaced node by node. */
  verify(frame: Uint8Array): PeerError | undefined {
    const theirs = attempt(() => proof.parse(unpack(frame)))
    if (theirs instanceof PeerError) return theirs
    const role = otherRole(this.role)
    const known = this.#secrets.filter((secret) => isSame(theirs.mac, this.#mac(secret, role)))
    this.#provenSecret = known[0]
    const open = this.#secrets.length === 0 && theirs.mac.length === 0
    return this.#provenSecret || open ? undefined : new PeerError(closeCodes.wrongSecret, secretsDiffer)
  }

  #mac(secret: Uint8Array, role: Role): Uint8Array {
    const [dialler, accepter] = this.role === 'dial' ? [this.hello, this.#theirHello] : [this.#theirHello, this.hello]
    const mac = createHmac('sha256', secret).update(role)
    for (const part of [dialler, accepter]) mac.update(lengthOf(part)).update(part)
    return mac.digest()
  }
}

/** Compares in constant time. */
const isSame = (a: Uint8Array, b: Uint8Array): boolean => a.length === b.length && timingSafeEqual(a, b)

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
  readonly #onFrame = (data: RawData, isBinary: boolean): void => this.#receive(frameOf(data, isBinary))
  readonly #onData = (chunk: Buffer): void => this.#count(chunk.length)

  constructor(dependencies: HandshakeSessionOptions) {
    this.#dependencies = dependencies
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
