// A process with thousands of users, each with a token and a WebSocket. They imitate the frames of the client library
// in less CPU time, and stand for clients that we do not control: their timeouts are fixed, and they ignore
// `Retry-After`.
import { connect, type Socket } from 'node:net'
import { sign } from '../../src/server/auth/jwt.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { host } from '../support/free-port.js'
import { frame } from '../support/raw-socket.js'
import { seed } from '../support/seed.js'

/** The first message to the process. It replies to each further one with its `Tally`. */
export interface UsersPlan {
  readonly first: number
  readonly count: number
  readonly ports: readonly number[]
  readonly secret: string
}

export interface Tally {
  online: number
  received: number
  /** Messages that were repeated or out of order, and gaps. */
  faults: number
  missedPings: number
  /** The delays of the messages to connected users since the last tally, in milliseconds. */
  delays: number[]
}

const [attemptTimeoutMs, silenceMs, maxHandshakes] = [5000, 13_000, 50]
const tally: Tally = { online: 0, received: 0, faults: 0, missedPings: 0, delays: [] }
const buffer = Buffer.allocUnsafe(2 ** 16)

class LeanUser {
  dueMs = Number.POSITIVE_INFINITY
  #socket: Socket | undefined
  #input = ''
  #isOpen = false
  #onlineSinceMs: number | undefined
  #cursor = 'now'
  #next = 0
  #failures = 0
  readonly #token: string
  readonly #random: Prng

  constructor(
    private readonly id: number,
    private readonly plan: UsersPlan,
    private readonly onOnline: () => void,
  ) {
    const exp = Math.floor(Date.now() / 1000) + 86_400
    const token = sign(
      { sub: `${id}`, subscribe: [`user.${id}`], iat: Math.floor(Date.now() / 1000), exp },
      Buffer.from(plan.secret),
      {},
    )
    this.#token = Buffer.from(token).toString('base64url')
    this.#random = new Prng(`${seed} user ${id}`)
    this.#connect(id)
  }

  #connect(choice: number): void {
    const { id, plan } = this
    const port = plan.ports[choice % plan.ports.length] ?? 0
    const callback = (size: number): boolean => {
      this.#read(buffer.toString('latin1', 0, size))
      return true
    }
    // One address has only 28,000 ports towards a node.
    const socket = connect({ host, port, localAddress: `127.1.0.${1 + (id % 250)}`, onread: { buffer, callback } })
    const fail = (): void => void (this.#socket === socket && this.#fail())
    this.#socket = socket.on('error', fail).on('end', fail)
    this.#input = ''
    this.#isOpen = false
    this.dueMs = Date.now() + attemptTimeoutMs
    const head = [
      `GET /main/bus/socket?resumes=1&ping=10000&known=${plan.ports.length} HTTP/1.1`,
      `Host: ${host}`,
      'Connection: Upgrade',
      'Upgrade: websocket',
      'Sec-WebSocket-Version: 13',
      `Sec-WebSocket-Key: ${'A'.repeat(22)}==`,
      `Sec-WebSocket-Protocol: carillon.v1, carillon.token.${this.#token}`,
    ]
    socket.write(`${head.join('\r\n')}\r\n\r\n`)
  }

  #read(text: string): void {
    this.#input += text
    if (!this.#isOpen) this.#readHead()
    while (this.#socket && this.#isOpen) {
      const input = this.#input
      const start = input.charCodeAt(1) < 126 ? 2 : 4
      const end = start + (start === 2 ? input.charCodeAt(1) : input.charCodeAt(2) * 256 + input.charCodeAt(3))
      if (!(end <= input.length)) break
      this.#input = input.slice(end)
      this.#take(input.charCodeAt(0) & 15, input.slice(start, end))
    }
    if (this.#socket) this.dueMs = Date.now() + (this.#onlineSinceMs ? silenceMs : attemptTimeoutMs)
  }

  #readHead(): void {
    const end = this.#input.indexOf('\r\n\r\n')
    if (end < 0) return
    if (!this.#input.startsWith('HTTP/1.1 101')) this.#fail()
    this.#input = this.#input.slice(end + 4)
    this.#isOpen = true
    const subscribe = { type: 'subscribe', subscription: 0, channels: [`user.${this.id}`], from: this.#cursor }
    this.#socket?.write(frame(1, JSON.stringify(subscribe)))
  }

  #take(opcode: number, text: string): void {
    const { type, message, cursor, error } = opcode === 1 ? JSON.parse(text) : { type: 'control' }
    this.#cursor = message?.message_id ?? cursor ?? this.#cursor
    if (opcode === 9) this.#socket?.write(frame(10, text))
    else if (opcode === 8 || error) this.#fail()
    else if (type === 'gap') tally.faults++
    else if (type === 'subscribed') {
      this.#onlineSinceMs = Date.now()
      this.#failures = 0
      tally.online++
      this.onOnline()
    } else if (message) {
      if (message.n !== this.#next) tally.faults++
      this.#next = message.n + 1
      tally.received++
      if (message.at > (this.#onlineSinceMs ?? Number.POSITIVE_INFINITY)) tally.delays.push(Date.now() - message.at)
    }
  }

  timeOut(): void {
    if (this.#onlineSinceMs) tally.missedPings++
    this.#fail()
  }

  #fail(): void {
    const { length } = this.plan.ports
    this.#socket?.destroy()
    if (this.#onlineSinceMs) tally.online--
    this.#socket = undefined
    this.#onlineSinceMs = undefined
    this.dueMs = Number.POSITIVE_INFINITY
    // As in the library, the back-off grows only when all nodes have failed.
    const rounds = ++this.#failures % length === 0 ? this.#failures / length - 1 : 0
    const backoffMs = this.#random.between(0, Math.min(10_000, 250 * 2 ** rounds))
    setTimeout(() => this.#connect(this.#random.below(length)), backoffMs)
  }
}

process.once('message', (plan: UsersPlan) => {
  const users: LeanUser[] = []
  const join = async (): Promise<void> => {
    while (users.length < plan.count)
      await new Promise<void>((resolve) => users.push(new LeanUser(plan.first + users.length, plan, resolve)))
  }
  for (let i = 0; i < maxHandshakes; i++) void join()
  const checkTimeouts = (): void => {
    const nowMs = Date.now()
    for (const user of users) if (user.dueMs < nowMs) user.timeOut()
  }
  // Timeouts are checked after the sockets were read, so that a pause of this process does not look like a silent node.
  setInterval(() => setImmediate(checkTimeouts), 250)
  process.on('message', () => process.send?.({ ...tally, delays: tally.delays.splice(0) }))
})
process.once('disconnect', () => process.exit())
