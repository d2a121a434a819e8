import type { TextDecoder } from 'node:util'
import { type CarillonError, type Client, type Published, UnreachableError } from '../client/index.js'
import { decoderFor } from '../runtime/text-file.js'
import { clientFor, keyIn, outcomeOf } from './client.js'
import { Failure } from './failure.js'
import type { ServerFlags } from './flags.js'
import { Meter } from './progress.js'
import { goOnWithoutReader, print, printSoon, say } from './terminal.js'

export interface PublishFlags extends ServerFlags {
  readonly key?: string
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  readonly progress?: boolean
}

/** Limits of unacknowledged messages. They suffice to fill the next request while one is in progress. */
const underWayMax = { items: 4000, characters: 8 * 2 ** 20 }
const lineMax = 64 * 2 ** 20

const isObject = (json: string): boolean => {
  try {
    const value: unknown = JSON.parse(json)
    return typeof value === 'object' && value !== null && !Array.isArray(value)
  } catch {
    return false
  }
}

/** Yields the lines of a stream as they arrive: interactive lines one by one, those of files in large batches. */
async function* linesOf(input: AsyncIterable<Buffer>): AsyncGenerator<readonly string[]> {
  let rest = ''
  let decoder: TextDecoder | undefined
  for await (const chunk of input) {
    decoder ??= decoderFor(chunk)
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n')
    rest = lines.pop() ?? ''
    if (rest.length > lineMax) throw new Failure(1, `a line is longer than ${lineMax} characters`)
    yield lines
  }
  const last = rest + (decoder?.decode() ?? '')
  if (last !== '') yield [last]
}

interface Sent {
  readonly line: number
  readonly size: number
  readonly id: Promise<string>
}

/**
 * Publishes lines without waiting for each, and prints their ids in order. After a failure, `add` and `flush` reject.
 */
class Press {
  readonly #publish: (json: string) => Promise<string>
  readonly #meter: Meter
  readonly #sent: Sent[] = []
  #size = 0
  #printing: Promise<void> = Promise.resolve()
  #isPrinting = false
  #hasFailed = false
  #room = (): void => {}

  constructor(publish: (json: string) => Promise<string>, meter: Meter) {
    this.#publish = publish
    this.#meter = meter
  }

  /** Publishes a line. Returns a promise to wait for if the limits are reached. */
  add(line: number, json: string): Promise<void> | undefined {
    if (this.#hasFailed) return this.#printing
    const id = this.#publish(json)
    // The error is handled when the id is printed.
    id.catch(() => {})
    this.#sent.push({ line, size: json.length, id })
    this.#size += json.length
    if (!this.#isPrinting) this.#start()
    if (!this.#isFull) return undefined
    const room = new Promise<void>((resolve) => {
      this.#room = resolve
    })
    return Promise.race([this.#printing, room])
  }

  /** Resolves when all messages are acknowledged. */
  flush(): Promise<void> {
    return this.#printing
  }

  get #isFull(): boolean {
    return this.#sent.length >= underWayMax.items || this.#size >= underWayMax.characters
  }

  #start(): void {
    this.#isPrinting = true
    this.#printing = this.#print()
    this.#printing.catch(() => {
      this.#hasFailed = true
    })
  }

  async #print(): Promise<void> {
    for (let next = this.#sent[0]; next; next = this.#sent[0]) {
      const { line, size, id } = next
      await printSoon(await outcomeOf(id, (error) => whereOf(error, line)))
      this.#sent.shift()
      this.#size -= size
      this.#meter.add(1)
      if (!this.#isFull) this.#room()
    }
    this.#isPrinting = false
  }
}

const whereOf = (error: CarillonError, line: number): string => {
  const key = keyIn(error)
  if (key !== undefined) return `line ${line}; its key is ${key}`
  return `line ${line}${error instanceof UnreachableError ? ' and those after it' : ''}`
}

const publishLines = async (publish: (json: string) => Promise<string>, flags: PublishFlags): Promise<void> => {
  if (process.stdin.isTTY) say('carillon: type one JSON object per line; Ctrl-D ends')
  const meter = new Meter('published', flags.progress ?? (process.stderr.isTTY && !process.stdin.isTTY))
  const press = new Press(publish, meter)
  let line = 0
  try {
    for await (const lines of linesOf(process.stdin as AsyncIterable<Buffer>)) {
      for (const untrimmed of lines) {
        line++
        // This also removes byte order marks, which may occur within joined files.
        const text = untrimmed.trim()
        if (text === '') continue
        if (!isObject(text)) {
          await press.flush()
          throw new Failure(1, `line ${line} is not a JSON object; what stands before it is published`)
        }
        const room = press.add(line, text)
        if (room) await room
      }
    }
    await press.flush()
  } finally {
    meter.end()
  }
}

const publisherFor =
  (client: Client, channel: string, flags: PublishFlags) =>
  (json: string, key?: string): Promise<Published> => {
    const { ack, minCopies, timeout } = flags
    const terms = { ack, minCopies, timeoutMs: timeout * 1000, ...(key === undefined ? {} : { key }) }
    return client.publishText(channel, json, terms)
  }

const keyWords = (key: string | undefined): string | undefined => (key === undefined ? key : `the key is ${key}`)

/** Shells remove double quotes, and split a text at its spaces. */
const quotesHint = `Put the message in single quotes: carillon publish hello '{"text":"hi"}'
The command line of Windows (cmd) needs double quotes: carillon publish hello "{\\"text\\":\\"hi\\"}"`

/**
 * Converts the argument to a message. Text other than JSON objects becomes the field `text`. Broken JSON is an error.
 */
const messageOf = (given: string): string => {
  const text = given.trim()
  if (isObject(text)) return text
  // Windows passes single quotes on.
  if (/^'?[[{]/.test(text)) throw new Failure(2, `${text} is not a JSON object. ${quotesHint}`)
  return JSON.stringify({ text: given })
}

/** `words` is one message. If empty, messages come from standard input. Without quotes, a shell splits a message. */
export const publish = async (channel: string, words: readonly string[], flags: PublishFlags): Promise<void> => {
  goOnWithoutReader()
  const [given] = words
  if (words.length > 1) throw new Failure(2, `the message has ${words.length} arguments. ${quotesHint}`)
  const { server: servers, database, key, timeout } = flags
  if (given === undefined && key !== undefined) throw new Failure(2, '--key needs a message as argument')
  const json = given === undefined ? undefined : messageOf(given)
  const onPublishTrouble = (why: string): void => say(`carillon: not published yet, trying for ${timeout} s: ${why}`)
  // A single message is sent before other nodes could be discovered.
  const client = clientFor({ servers, database, discover: json === undefined, onPublishTrouble })
  const press = publisherFor(client, channel, flags)
  try {
    if (json === undefined) {
      await publishLines(async (line) => (await press(line)).message_id, flags)
      return
    }
    const { message_id, copies } = await outcomeOf(press(json, key), (error) => keyWords(keyIn(error) ?? key))
    if (process.stderr.isTTY) say(`published to ${channel}; ${copies} ${copies === 1 ? 'node holds' : 'nodes hold'} it`)
    await print(message_id)
  } finally {
    await client.close()
  }
}
