import { connect, type Socket } from 'node:net'
import { type ClientOptions, WebSocket } from 'ws'

export interface JsonFrame {
  readonly type: string
  readonly [member: string]: unknown
}

/** A queue of items that a test can wait for. */
export class Inbox<Item> {
  readonly items: Item[] = []
  #take: (item: Item) => void = () => {}
  readonly #waiting: { readonly count: number; readonly go: () => void }[] = []

  /** Called for each new item. */
  each(take: (item: Item) => void): void {
    this.#take = take
  }

  put(item: Item): void {
    this.items.push(item)
    this.#take(item)
    for (const { count, go } of this.#waiting) if (this.items.length >= count) go()
  }

  /** Waits for the first `count` items. */
  async first(count: number): Promise<readonly Item[]> {
    if (this.items.length < count) await new Promise<void>((go) => this.#waiting.push({ count, go }))
    return this.items.slice(0, count)
  }

  async nth(index: number): Promise<Item> {
    const item = (await this.first(index + 1))[index]
    if (item === undefined) throw new Error(`there is no item ${index}`)
    return item
  }

  /** The first item that matches, now or later. */
  async find(fits: (item: Item) => boolean): Promise<Item> {
    for (let i = 0; ; i++) {
      const item = await this.nth(i)
      if (fits(item)) return item
    }
  }
}

export interface SseEvent {
  readonly type: string
  readonly id: string | undefined
  readonly data: string
}

const eventOf = (block: string): SseEvent => {
  const fields = block.split('\n').map((line) => /^([^:]*): ?(.*)$/s.exec(line) ?? [])
  const values = (name: string): string[] =>
    fields.filter(([, field]) => field === name).map(([, , value = '']) => value)
  return { type: values('event').at(-1) ?? 'message', id: values('id').at(-1), data: values('data').join('\n') }
}

/** Reads server-sent events from a bare socket and checks every byte. */
export class EventReader {
  readonly socket: Socket
  readonly events = new Inbox<SseEvent>()
  readonly comments = new Inbox<string>()
  readonly head: Promise<string>
  readonly closed: Promise<void>
  /** True after the last chunk. */
  ended = false
  #text = ''
  #bytes = Buffer.alloc(0)
  #chunked = false
  #takeHead: ((head: string) => void) | undefined

  /** With `isOpen`, the client keeps its side open after the server has closed the other. */
  constructor(port: number, target: string, headers: readonly string[] = [], version = '1.1', isOpen = false) {
    this.socket = connect({ port, host: '127.0.0.1', allowHalfOpen: isOpen })
    this.head = new Promise((resolve) => {
      this.#takeHead = resolve
    })
    this.closed = new Promise((resolve) => this.socket.on('close', () => resolve()))
    this.socket.on('error', () => {})
    this.socket.on('data', (bytes: Buffer) => this.#received(bytes))
    this.socket.write([`GET ${target} HTTP/${version}`, 'Host: test', ...headers, '', ''].join('\r\n'))
  }

  /** Bytes that arrived and belong to no event yet. */
  get rest(): string {
    return this.#text
  }

  close(): void {
    this.socket.destroy()
  }

  #received(bytes: Buffer): void {
    this.#bytes = Buffer.concat([this.#bytes, bytes])
    if (this.#takeHead) {
      const end = this.#bytes.indexOf('\r\n\r\n')
      if (end < 0) return
      const head = this.#bytes.toString('latin1', 0, end)
      this.#chunked = /^transfer-encoding: chunked$/im.test(head)
      this.#bytes = this.#bytes.subarray(end + 4)
      this.#takeHead(head)
      this.#takeHead = undefined
    }
    if (this.#chunked) this.#unchunk()
    else {
      this.#text += this.#bytes.toString()
      this.#bytes = Buffer.alloc(0)
    }
    this.#read()
  }

  #unchunk(): void {
    for (;;) {
      const end = this.#bytes.indexOf('\r\n')
      if (end < 0) return
      const size = Number.parseInt(this.#bytes.toString('latin1', 0, end), 16)
      if (this.#bytes.length < end + size + 4) return
      if (size === 0) this.ended = true
      // The node never splits an event over two chunks, so no character is split either.
      this.#text += this.#bytes.toString('utf8', end + 2, end + 2 + size)
      this.#bytes = this.#bytes.subarray(end + size + 4)
    }
  }

  /** Like several clients, ends a message at an empty line even if nothing stands before it. */
  #read(): void {
    for (;;) {
      const isComment = this.#text.startsWith(':')
      const mark = isComment || this.#text.startsWith('\n') ? '\n' : '\n\n'
      const end = this.#text.indexOf(mark)
      if (end < 0) return
      const block = this.#text.slice(0, end)
      this.#text = this.#text.slice(end + mark.length)
      if (isComment) this.comments.put(block)
      else this.events.put(eventOf(block))
    }
  }
}

/** A plain WebSocket client. It offers compression only on request, so that the sizes in a test are those on the wire. */
export class SocketReader {
  readonly ws: WebSocket
  readonly frames = new Inbox<JsonFrame>()
  readonly opened: Promise<void>
  readonly closed: Promise<{ readonly code: number; readonly reason: string }>
  /** The status that refused the upgrade, if any. */
  readonly refused: Promise<number>

  constructor(
    port: number,
    target: string,
    options: { protocols?: string[]; headers?: { [name: string]: string } } & Pick<
      ClientOptions,
      'perMessageDeflate'
    > = {},
  ) {
    const { protocols = ['carillon.v1'], headers = {}, perMessageDeflate = false } = options
    this.ws = new WebSocket(`ws://127.0.0.1:${port}${target}`, protocols, { headers, perMessageDeflate })
    this.ws.on('message', (data) => this.frames.put(JSON.parse(data.toString())))
    this.ws.on('error', () => {})
    this.opened = new Promise((resolve) => this.ws.on('open', resolve))
    this.closed = new Promise((resolve) =>
      this.ws.on('close', (code, reason) => resolve({ code, reason: reason.toString() })),
    )
    this.refused = new Promise((resolve) =>
      this.ws.on('unexpected-response', (request, { statusCode = 0 }) => {
        request.destroy()
        resolve(statusCode)
      }),
    )
  }

  async send(frame: object | string): Promise<void> {
    await this.opened
    this.ws.send(typeof frame === 'string' ? frame : JSON.stringify(frame))
  }

  close(): void {
    this.ws.terminate()
  }
}
