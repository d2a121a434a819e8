// Judges whether the subscriptions' connection is alive. It tests the connection when the device may have slept, and
// adapts the timeouts to a slow link. `Multiplexer` reports what arrives, and replaces a connection that fails a test.
import type { MultiplexedConnection } from './multiplexed-connection.js'
import type { Network } from './network.js'

export const multiplexerLimits = {
  /**
   * Once a connection has worked for this long, the back-off is reset, so that the client reconnects promptly if the
   * connection fails later.
   */
  steadyMs: 1000,
  /** The largest factor by which timeouts are extended on a slow link. See `Network.timeoutMultiplier`. */
  maxTimeoutMultiplier: 16,
  /** How long after the start of a check a WebSocket is replaced if it has stayed silent. */
  socketChecksMs: [1500],
  /**
   * How long after the start of a check a silent SSE connection or long poll is replaced. There is a second deadline,
   * because the browser may send the first replacement over another dead connection from its pool.
   */
  requestChecksMs: [1000, 2000],
  /**
   * A frame passes a check only if it arrives within this time before the check's deadline. An earlier frame proves
   * nothing, because it may have been buffered while the page was frozen.
   */
  freshMs: 700,
}

export class ConnectionLiveness {
  /** When bytes last arrived on the connection, for any subscription. */
  receivedMs = Number.NEGATIVE_INFINITY
  /**
   * True if the client seems to be behind a proxy. The evidence is that its last working WebSocket or SSE connection
   * received no ping: nodes ping only clients that could fail over to another server URL.
   */
  isBehindProxy = false
  /** The start of the current period in which no pause between frames was longer than half of the timeout. */
  #promptSinceMs = 0
  /** The deadlines of the running check. At each deadline, the connection is replaced unless it has proved alive. */
  #checksMs: number[] = []
  /** When the latest check began. */
  #checkedMs = 0

  constructor(private readonly network: Network) {}

  /**
   * Starts to test whether the connection is alive. Only a WebSocket can be probed. An SSE connection or a long poll
   * fails the check unless it happens to receive something.
   */
  beginCheck(connection: MultiplexedConnection): void {
    const nowMs = this.network.now.ms
    // Do not restart a running check that has received nothing yet, because that would only postpone its deadline.
    const isAwaitingFrame = this.#checksMs.length > 0 && this.receivedMs <= this.#checkedMs
    if (isAwaitingFrame) return

    this.#checkedMs = nowMs
    const delays = connection.transport === 'ws' ? multiplexerLimits.socketChecksMs : multiplexerLimits.requestChecksMs
    this.#checksMs = delays.map((ms) => nowMs + ms)
    connection.probe()
  }

  passCheck(): void {
    this.#checksMs = []
  }

  /** Returns true if a check has become due and the connection has failed it. */
  failsCheck(): boolean {
    let hasFailed = false
    while (this.#checksMs[0] && this.network.isDue(this.#checksMs[0])) {
      const hasFreshFrame = this.receivedMs > this.#checksMs[0] - multiplexerLimits.freshMs
      if (hasFreshFrame) this.passCheck()
      else hasFailed = true
      this.#checksMs.shift()
    }
    return hasFailed
  }

  /**
   * Notes that frames have arrived. If the timeouts were extended for a slow link, they are halved again once frames
   * have arrived promptly for the length of one full timeout. Promptly means that no pause was longer than half of the
   * timeout.
   */
  onFrames(connection: MultiplexedConnection): void {
    const { limitMs } = connection.exchange
    const nowMs = this.network.now.ms
    const pauseMs = nowMs - this.receivedMs
    this.receivedMs = nowMs
    if (pauseMs > limitMs / 2) this.#promptSinceMs = nowMs
    if (nowMs - this.#promptSinceMs > limitMs) this.shortenTimeouts(connection)
  }

  /** Updates `isBehindProxy` from a connection that has ended. */
  onClosed({ transport, isLive, isPinged }: MultiplexedConnection): void {
    if (isLive && transport !== 'poll') this.isBehindProxy = !isPinged
  }

  extendTimeouts(): void {
    this.network.timeoutMultiplier = Math.min(
      multiplexerLimits.maxTimeoutMultiplier,
      2 * this.network.timeoutMultiplier,
    )
  }

  /** Halves the timeouts, if they were extended for a slow link. */
  shortenTimeouts(connection: MultiplexedConnection): void {
    if (this.network.timeoutMultiplier === 1) return
    this.#promptSinceMs = this.receivedMs
    this.network.timeoutMultiplier /= 2
    connection.updateIdleTimeout()
  }
}
