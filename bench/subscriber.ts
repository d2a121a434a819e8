import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import { WebSocket } from 'ws'
import { sign } from '../src/auth/jwt.js'
import { credentialsLineOf, credentialsOf, dial, HttpClient, hangUp } from './http-client.js'
import { type Mark, read, SequenceCheck } from './message.js'
import type { Job, Subscription } from './plan.js'

const retryMs = 100
const waitSeconds = 20

/** Longer than the longest run. */
const tokenSeconds = 2 * 86_400

/** Returns the token of a new user. It has the issuer and the audience that the environment names for nodes. */
export const tokenFor = (channels: readonly string[], secret: string): string => {
  const { CARILLON_JWT_ISSUER: iss, CARILLON_JWT_AUDIENCE: aud } = process.env
  const iat = Math.floor(Date.now() / 1000)
  return sign(
    { sub: randomUUID(), subscribe: channels, iss, aud, iat, exp: iat + tokenSeconds },
    Buffer.from(secret),
    {},
  )
}

/** Reads its channels from one node. After an error it continues at its last cursor. */
export abstract class Subscriber {
  readonly check = new SequenceCheck()
  readonly channels: readonly number[]
  protected readonly url: string
  protected readonly names: readonly string[]
  /** Undefined: it sends CARILLON_TOKEN. */
  protected readonly token: string | undefined
  protected cursor = 'now'
  protected isClosed = false
  readonly #onMessage: (mark: Mark) => void

  constructor(
    protected readonly job: Job,
    { url, channels }: Subscription,
    onMessage: (mark: Mark) => void,
  ) {
    this.url = url
    this.channels = channels
    this.names = channels.map((channel) => `${job.prefix}${channel}`)
    this.token = job.secret && tokenFor(this.names, job.secret)
    this.#onMessage = onMessage
  }

  /** Resolves when it has a cursor. */
  abstract place(): Promise<void>
  abstract run(): void

  close(): void {
    this.isClosed = true
  }

  protected take(message: object): void {
    const mark = read(message)
    this.check.take(mark)
    this.#onMessage(mark)
  }
}

interface Page {
  readonly messages: readonly { readonly message: object }[]
  readonly cursor: string
  readonly gap?: boolean
}

/** The answer to Tryton clients. */
interface Single {
  readonly message: { readonly message_id: string } | null
  readonly gap?: boolean
}

/** Reads by long polling. */
class PollSubscriber extends Subscriber {
  readonly #client = new HttpClient(this.url, undefined, this.token)
  readonly #names = JSON.stringify(this.names)
  readonly #onPage: (ms: number) => void
  /** Messages read since the beginning of the channels. */
  #passed = 0

  constructor(
    job: Job,
    subscription: Subscription,
    onMessage: (mark: Mark) => void,
    onPage: (ms: number) => void = () => {},
  ) {
    super(job, subscription, onMessage)
    this.#onPage = onPage
  }

  place(): Promise<void> {
    return new Promise((resolve) => {
      this.#ask('/bus/poll', '"cursor":"now","timeout":0', (page: Page) => {
        this.cursor = page.cursor
        resolve()
      })
    })
  }

  run(): void {
    if (this.job.retained > 0) this.#catchUp()
    else if (this.job.transport === 'bus')
      this.#ask('/bus', `"last_message":"${this.cursor}"`, ({ message, gap }: Single) => {
        if (gap) this.check.faults.gaps++
        if (message) {
          this.cursor = message.message_id
          this.take(message)
        }
        this.run()
      })
    else
      this.#ask('/bus/poll', `"cursor":"${this.cursor}","timeout":${waitSeconds},"limit":1000`, (page: Page) => {
        this.#takePage(page)
        this.run()
      })
  }

  override close(): void {
    super.close()
    this.#client.close()
  }

  /** Reads all kept messages repeatedly. */
  #catchUp(): void {
    const start = performance.now()
    const cursor = this.#passed === 0 ? 'earliest' : this.cursor
    this.#ask('/bus/poll', `"cursor":"${cursor}","timeout":0,"limit":1000`, (page: Page) => {
      this.#takePage(page)
      this.#onPage(performance.now() - start)
      this.#passed += page.messages.length
      const left = this.job.retained * this.channels.length - this.#passed
      if (page.messages.length === 0 || left <= 0) {
        this.check.faults.lost += left
        this.check.reset()
        this.#passed = 0
      }
      this.run()
    })
  }

  /** Sends the request until it succeeds. `terms` are members of its body. */
  #ask<Answer>(path: string, terms: string, take: (answer: Answer) => void): void {
    if (this.isClosed) return
    this.#client.post(`/${this.job.database}${path}`, `{"channels":${this.#names},${terms}}`, (status, text) => {
      if (status === 200) take(JSON.parse(text))
      else {
        this.check.faults.errors++
        setTimeout(() => this.#ask(path, terms, take), retryMs)
      }
    })
  }

  #takePage({ messages, cursor, gap }: Page): void {
    if (gap) this.check.faults.gaps++
    this.cursor = cursor
    for (const { message } of messages) this.take(message)
  }
}

/** The used parts of an event or frame. */
interface StreamEvent {
  readonly type?: string
  readonly cursor?: string
  readonly gap?: boolean
  readonly message?: { readonly message_id: string }
}

interface StreamRequest {
  readonly server: URL
  readonly path: string
  readonly query: string
  readonly token: string | undefined
}

/** Opens a stream on this socket. */
type Open = (socket: Socket, request: StreamRequest, onEvent: (event: StreamEvent) => void) => void

const dataField = 'data: '

/** Parses only the event streams of Carillon, in which each event is one line. */
const openEvents: Open = (socket, { server, path, query, token }, onEvent) => {
  let rest = ''
  socket.setEncoding('utf8')
  socket.on('data', (text: string) => {
    const lines = (rest + text).split('\n')
    rest = lines.pop() ?? ''
    for (const line of lines) if (line.startsWith(dataField)) onEvent(JSON.parse(line.slice(dataField.length)))
  })
  socket.write(`GET ${path}/events?${query} HTTP/1.1\r\nHost: ${server.host}\r\n${credentialsLineOf(token)}\r\n`)
}

const openSocket: Open = (socket, { server, path, query, token }, onEvent) => {
  const options = {
    perMessageDeflate: false,
    skipUTF8Validation: true,
    headers: credentialsOf(token),
    createConnection: () => socket,
  }
  new WebSocket(`${server.origin.replace(/^http/, 'ws')}${path}/socket?${query}`, 'carillon.v1', options)
    .on('message', (data) => onEvent(JSON.parse(String(data))))
    .on('error', () => {})
}

/** Reads from one stream. */
class StreamSubscriber extends Subscriber {
  #socket: Socket | undefined
  #onPlaced = (): void => {}

  place(): Promise<void> {
    return new Promise((resolve) => {
      this.#onPlaced = resolve
      this.#open()
    })
  }

  /** Does nothing, because the stream is already open. */
  run(): void {}

  override close(): void {
    super.close()
    if (this.#socket) hangUp(this.#socket)
  }

  #open(): void {
    const { database, transport } = this.job
    const open = transport === 'ws' ? openSocket : openEvents
    const names = this.names.map((name) => `channel=${encodeURIComponent(name)}`)
    const query = [...names, `from=${this.cursor}`].join('&')
    const closed = (): void => {
      if (this.isClosed) return
      this.check.faults.errors++
      setTimeout(() => this.#open(), retryMs)
    }
    const server = new URL(this.url)
    this.#socket = dial(server)
      .on('error', () => {})
      .on('close', closed)
    open(this.#socket, { server, path: `/${database}/bus`, query, token: this.token }, (event) => this.#received(event))
  }

  #received({ type, cursor, gap, message }: StreamEvent): void {
    if (message) {
      this.cursor = message.message_id
      this.take(message)
      return
    }
    if (gap || type === 'gap') this.check.faults.gaps++
    if (cursor === undefined) return
    this.cursor = cursor
    this.#onPlaced()
  }
}

/** Creates a subscriber for the transport of the job. `onPage` gets the duration of each request of `catch-up`. */
export const createSubscriber = (
  job: Job,
  subscription: Subscription,
  onMessage: (mark: Mark) => void,
  onPage?: (ms: number) => void,
): Subscriber =>
  job.transport === 'sse' || job.transport === 'ws'
    ? new StreamSubscriber(job, subscription, onMessage)
    : new PollSubscriber(job, subscription, onMessage, onPage)
