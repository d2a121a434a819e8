import { Agent, request } from 'node:http'
import { EventSource } from 'eventsource'

/** A program that knows one URL, and retries only where its protocol says so. */
export interface PlainClient {
  /** The `n` of each message, in order. */
  readonly seen: string[]
  /** What the client got instead of a response. */
  readonly errors: string[]
  close(): void
}

/** An EventSource reconnects after a lost connection, but never after a response that is not SSE. */
export const eventSource = (url: string, channel: string, from = 'now'): PlainClient => {
  const seen: string[] = []
  const errors: string[] = []
  const source = new EventSource(`${url}/main/bus/events?channel=${encodeURIComponent(channel)}&from=${from}`)
  source.addEventListener('message', ({ data }) => seen.push(JSON.parse(data).message.n))
  source.addEventListener('gap', ({ data }) => errors.push(data))
  source.addEventListener('error', ({ code, message }) => {
    if (source.readyState === source.CLOSED) errors.push(`closed for good: ${code} ${message}`)
  })
  return { seen, errors, close: () => source.close() }
}

interface Message {
  readonly n: string
  readonly message_id: string
}

/** How one kind of client polls. */
interface PollStyle {
  readonly path: string
  readonly keepAlive: boolean
  /** The pause after this many errors in a row. The default is 500 ms. */
  readonly retryMs?: ((failures: number) => number) | undefined
  /** The next request, after the last response. */
  body(answer: unknown): unknown
  messages(answer: unknown): readonly Message[]
}

const post = (url: string, agent: Agent, body: string): Promise<unknown> =>
  new Promise((resolve, reject) => {
    const headers = { 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(body) }
    const asked = request(url, { method: 'POST', agent, headers }, (response) => {
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => {
        text += chunk
      })
      response.on('error', reject)
      response.on('end', () => {
        if (response.statusCode === 200) resolve(JSON.parse(text))
        else reject(new Error(`${response.statusCode} ${text}`))
      })
    })
    asked.on('error', reject)
    asked.end(body)
  })

/** Polls again after each response. Everything but a 200 is an error. */
const poller = (url: string, { path, keepAlive, retryMs, body, messages }: PollStyle): PlainClient => {
  const agent = new Agent({ keepAlive, maxSockets: 1 })
  const seen: string[] = []
  const errors: string[] = []
  let isOver = false
  let failures = 0
  const poll = async (last: unknown): Promise<unknown> => {
    try {
      const answer = await post(url + path, agent, JSON.stringify(body(last)))
      seen.push(...messages(answer).map(({ n }) => n))
      failures = 0
      return answer
    } catch (error) {
      if (!isOver) errors.push(String(error))
      await new Promise((resolve) => setTimeout(resolve, isOver ? 0 : (retryMs?.(++failures) ?? 500)))
      return last
    }
  }
  const run = async (): Promise<void> => {
    for (let last: unknown; !isOver;) last = await poll(last)
  }
  void run()
  const close = (): void => {
    isOver = true
    agent.destroy()
  }
  return { seen, errors, close }
}

interface TrytonAnswer {
  readonly message: Message | null
}

/** The desktop client opens a connection for each poll, the web client keeps one. */
export const trytonClient = (
  url: string,
  channel: string,
  keepAlive: boolean,
  retryMs?: PollStyle['retryMs'],
): PlainClient => {
  let lastMessage: string | null = null
  return poller(url, {
    path: '/main/bus',
    keepAlive,
    retryMs,
    body: (answer) => {
      lastMessage = (answer as TrytonAnswer | undefined)?.message?.message_id ?? lastMessage
      return { channels: [channel], last_message: lastMessage }
    },
    messages: (answer) => [(answer as TrytonAnswer).message ?? []].flat(),
  })
}

interface PollAnswer {
  readonly cursor: string
  readonly messages: readonly { readonly message: Message }[]
}

/** A program that polls with a cursor. */
export const cursorClient = (url: string, channel: string): PlainClient =>
  poller(url, {
    path: '/main/bus/poll',
    keepAlive: true,
    body: (answer) => ({ channels: [channel], cursor: (answer as PollAnswer | undefined)?.cursor, timeout: 20 }),
    messages: (answer) => (answer as PollAnswer).messages.map(({ message }) => message),
  })
