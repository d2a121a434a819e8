// Flow control for the ephemeral messages of one WebSocket. The buffers of the kernel and of proxies hold megabytes,
// which a node cannot see, and behind which an ordinary message would wait. So the node sends pings between its ephemeral
// messages. A pong repeats its ping's payload (RFC 6455, section 5.5.3), and so shows how far the client has read.

export const ephemeralWindowLimits = {
  /** Ephemeral messages are dropped while the client is not known to have read more than this many bytes of them. */
  maxUnreadBytes: 2 ** 18,
  /** A ping follows each time that this many bytes have been written. */
  pingIntervalBytes: 2 ** 15,
}

const pingByte = '\x89'

export class EphemeralWindow {
  #writtenBytes = 0
  #pingedBytes = 0
  #readBytes = 0

  get isFull(): boolean {
    return this.#writtenBytes - this.#readBytes > ephemeralWindowLimits.maxUnreadBytes
  }

  /** Counts written bytes. Returns the ping frame that must follow them, if one is due. */
  add(bytes: number): string | undefined {
    this.#writtenBytes += bytes
    if (this.#writtenBytes - this.#pingedBytes < ephemeralWindowLimits.pingIntervalBytes) return undefined
    this.#pingedBytes = this.#writtenBytes
    const payload = String(this.#pingedBytes)
    return pingByte + String.fromCharCode(payload.length) + payload
  }

  /** Handles a pong. One that responds to another ping, or to none, changes nothing. */
  onPong(payload: Buffer): void {
    const bytes = Number(payload.toString('latin1'))
    if (bytes > this.#readBytes && bytes <= this.#pingedBytes) this.#readBytes = bytes
  }
}
