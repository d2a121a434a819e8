// The WebSocket on which a publisher of `carillon verify` publishes at one node. Like that of the client library, it
// stays open between publishes, so that faults hit sockets that are in use.
import type { WebSocket } from 'ws'
import { attemptTimeoutMs, type RunContext } from './context.js'
import { openSocket } from './transports.js'

/** The text of the node's response, or why there is none, and whether the frame was sent. */
export type SocketResult = { readonly text: string } | { readonly why: string; readonly isSent: boolean }

export class PublishSocket {
  #socket: WebSocket | undefined
  #lastId = 0

  constructor(
    private readonly url: string,
    private readonly context: RunContext,
  ) {}

  /** Sends the body of a publish request as a frame, on a new socket unless one is open. Calls must not overlap. */
  async publish(body: string): Promise<SocketResult> {
    const socket = this.#getOrOpenSocket()
    const { promise, resolve } = Promise.withResolvers<SocketResult>()
    const id = ++this.#lastId
    let isSent = false

    const fail = (why: string): void => resolve({ why, isSent })
    const send = (): void => {
      isSent = true
      socket.send(`{"type":"publish","id":${id},${body.slice(1)}`)
    }
    socket.onopen = send
    socket.onmessage = ({ data }) => {
      const text = String(data)
      if (JSON.parse(text).id === id) resolve({ text })
    }
    socket.onerror = ({ message }) => fail(message)
    socket.onclose = ({ code }) => fail(`closed with ${code}`)
    if (socket.readyState === socket.OPEN) send()

    const timer = setTimeout(fail, attemptTimeoutMs, 'timed out')
    const result = await promise
    clearTimeout(timer)
    // A socket that opened late would send a message that has been recorded as refused.
    if ('why' in result) this.close()
    return result
  }

  #getOrOpenSocket(): WebSocket {
    if (this.#socket && this.#socket.readyState === this.#socket.OPEN) return this.#socket
    this.close()
    this.#socket = openSocket(this.url, this.context)
    return this.#socket
  }

  close(): void {
    this.#socket?.terminate()
    this.#socket = undefined
  }
}
