// `carillon publish`: publishes one message from the arguments, or one for each line of standard input. It prints the
// ids in the order of the input. After a failure it says which lines were published and which have an unknown outcome,
// so that the user can resume without losing or repeating a message.
import { setMaxListeners } from 'node:events'
import type { TextDecoder } from 'node:util'
import { type Command, Option } from 'commander'
import { type Published, UnknownOutcomeError } from '../../sdk/client/index.js'
import { decoderFor } from '../../server/runtime/text-file.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { awaitOutcome, createClient, toCommandError } from './client.js'
import { collect, createClientCommand, isObject, numberParser, type ServerFlags, secondsParser } from './flags.js'
import { CommandError, ignoreClosedOutput, print, printMessage } from './terminal.js'

interface PublishFlags extends ServerFlags {
  readonly also?: readonly string[]
  /** The message's time to live, in seconds. */
  readonly ttl?: number
  readonly key?: string
  readonly minReplicas: number
}

/**
 * The number of input lines that are published before the command waits for their ids. The client library batches them.
 */
const maxBatchLines = 1000
const maxLineLength = 64 * 2 ** 20

/** Yields the lines of the input as they arrive: typed lines one by one, and the lines of a file in large batches. */
async function* readLines(input: AsyncIterable<Buffer>): AsyncGenerator<readonly string[]> {
  let rest = ''
  let decoder: TextDecoder | undefined
  for await (const chunk of input) {
    decoder ??= decoderFor(chunk, { fatal: true })
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n')
    rest = lines.pop() ?? ''
    if (rest.length > maxLineLength) throw new CommandError(1, `a line is longer than ${maxLineLength} characters`)
    yield lines
  }
  const last = rest + (decoder?.decode() ?? '')
  if (last !== '') yield [last]
}

/** Collects increasing line numbers, and formats them as ranges, such as `1-3, 7`. */
class Ranges {
  readonly #all: [from: number, to: number][] = []

  /**
   * Adds an input line number to the list of line ranges. `after` is the number of the previous non-empty line: if the
   * last range ends there, it is extended, so that empty lines do not split a range.
   */
  add(number: number, after: number): void {
    const last = this.#all.at(-1)
    if (last?.[1] === after) last[1] = number
    else this.#all.push([number, number])
  }

  toString(): string {
    return this.#all.map(([from, to]) => (from === to ? from : `${from}-${to}`)).join(', ') || 'none'
  }
}

type Send = (json: string, signal: AbortSignal) => Promise<Published>

/**
 * Publishes the lines of standard input, and prints their ids in order. After a failure it reports which lines were
 * published.
 */
class LinePublisher {
  readonly #published = new Ranges()
  readonly #unknown: string[] = []
  readonly #stop = new AbortController()
  #pending: { readonly line: number; readonly after: number; readonly result: Promise<Published | Error> }[] = []
  #line = 0
  #lastSent = 0

  constructor(private readonly send: Send) {
    setMaxListeners(0, this.#stop.signal)
  }

  /**
   * Publishes standard input until it ends. After a failure or Ctrl-C, throws a `CommandError` that lists the published
   * lines and the lines with an unknown outcome, so that the user can resume.
   */
  async run(): Promise<void> {
    const interrupt = (): void => {
      this.#stop.abort(new CommandError(130, 'interrupted'))
      process.stdin.destroy()
    }
    process.once('SIGINT', interrupt)
    try {
      await this.#publishAll()
    } catch (error) {
      const cause = this.#stop.signal.reason ?? error
      const { exitCode, message } = cause instanceof CommandError ? cause : new CommandError(1, getErrorMessage(cause))
      const unknown = this.#unknown.length > 0 ? ` Outcome unknown: ${this.#unknown.join(', ')}.` : ''
      throw new CommandError(
        exitCode,
        `${message}\nPublished lines: ${this.#published}.${unknown} No other lines were published.`,
      )
    } finally {
      process.off('SIGINT', interrupt)
    }
  }

  /**
   * Publishes each non-empty input line. Waits for the results after `maxBatchLines` lines, and after each chunk of
   * input. Throws at the first line that is not a JSON object.
   */
  async #publishAll(): Promise<void> {
    for await (const lines of readLines(process.stdin)) {
      // Trimming also removes byte order marks, which appear in the middle of the input when files have been
      // concatenated.
      for (const text of lines.map((each) => each.trim())) {
        this.#line++
        const line = this.#line
        if (text === '') continue
        if (!isObject(text)) {
          await this.#flush()
          throw new CommandError(1, `line ${line} is not a JSON object`)
        }
        const result = this.send(text, this.#stop.signal).catch((error: Error) => error)
        this.#pending.push({ line, after: this.#lastSent, result })
        this.#lastSent = line
        if (this.#pending.length === maxBatchLines) await this.#flush()
      }
      await this.#flush()
    }
  }

  /**
   * Waits for the results of all lines sent so far, and prints the ids of the published lines. Then throws the first
   * failure, if there was one.
   */
  async #flush(): Promise<void> {
    const ids: string[] = []
    let failure: unknown
    for (const { line, after, result } of this.#pending.splice(0)) {
      const outcome = await result
      if (outcome instanceof UnknownOutcomeError) this.#unknown.push(`${line} (key ${outcome.key})`)
      if (outcome instanceof Error) failure ??= toCommandError(outcome, () => `line ${line}`)
      else {
        this.#published.add(line, after)
        ids.push(outcome.id)
      }
    }
    if (ids.length > 0) await print(ids.join('\n'))
    if (failure) throw failure
  }
}

/** Returns advice that names the idempotency key with which a publish of unknown outcome can be repeated safely. */
const describeKey = (error: Error, flagKey: string | undefined): string | undefined => {
  const key = error instanceof UnknownOutcomeError ? (error.key ?? flagKey) : flagKey
  return key === undefined ? undefined : `idempotency key: ${key}`
}

/**
 * The advice for a message argument that is not valid JSON, usually because the shell removed its double quotes or
 * split it at spaces.
 */
const quotesHint = `Put the message in single quotes: carillon publish hello '{"text":"hi"}'
On Windows (cmd), use double quotes: carillon publish hello "{\\"text\\":\\"hi\\"}"`

/**
 * Converts the argument to a message. Plain text becomes `{"text": …}`, but text that looks like broken JSON is an
 * error.
 */
const toMessageJson = (argument: string): string => {
  const text = argument.trim()
  if (isObject(text)) return text
  // Refuse text that starts like JSON but is not a JSON object. A leading single quote counts, too, because Windows'
  // cmd passes single quotes on to the program.
  if (/^'?[[{]/.test(text)) throw new CommandError(2, `${text} is not a JSON object. ${quotesHint}`)
  return JSON.stringify({ text: argument })
}

/**
 * Runs `carillon publish`. `words` is the message, possibly split by the shell; if it is empty, messages are read from
 * standard input.
 */
const publish = async (channel: string, words: readonly string[], flags: PublishFlags): Promise<void> => {
  ignoreClosedOutput()
  const [argument] = words
  if (words.length > 1)
    throw new CommandError(2, `expected one message, but got ${words.length} arguments. ${quotesHint}`)
  const { server: servers, tenant, key, timeout, minReplicas, also, ttl } = flags
  const channels = also ? [channel, ...also] : channel
  if (argument === undefined && key !== undefined) throw new CommandError(2, '--key cannot be used with standard input')
  const json = argument === undefined ? undefined : toMessageJson(argument)

  const onPublishRetry = (reason: string): void => printMessage(`carillon: retrying for up to ${timeout} s: ${reason}`)
  // Skip node discovery for a single message, because the message is sent before discovery could finish.
  const client = createClient({ servers, tenant, discover: json === undefined, onPublishRetry })
  const publishOptions = {
    minReplicas,
    timeoutMs: timeout * 1000,
    ttlMs: ttl && ttl * 1000,
    ...(key !== undefined && { key }),
  }

  const send = (text: string, signal?: AbortSignal): Promise<Published> =>
    client.publishText(channels, text, { ...publishOptions, signal })
  try {
    if (json === undefined) {
      if (process.stdin.isTTY) printMessage('carillon: enter one JSON object per line; press Ctrl-D to finish')
      await new LinePublisher(send).run()
      return
    }
    const { id, replicas } = await awaitOutcome(send(json), (error) => describeKey(error, key))
    if (process.stderr.isTTY) printMessage(`carillon: published to ${channels} (replicas: ${replicas})`)
    await print(id)
  } finally {
    await client.close()
  }
}

export const command = (): Command =>
  createClientCommand('publish', [
    `carillon publish hello '{"text":"hi"}'`,
    'carillon publish events < events.ndjson',
    `carillon publish orders '{"order":17}' --key order-17 --min-replicas 2`,
    'carillon publish user:ann hi --also user:bo --ttl 5s',
  ])
    .description('Publish a message. Without one, publishes each JSON line of standard input. Prints the IDs.')
    .alias('pub')
    .argument('<channel>', 'channel to publish to')
    .argument('[message...]', 'a JSON object; other text becomes {"text": …}')
    .option('--also <channel>', 'also publish to this channel; delivered once per subscriber (repeatable)', collect)
    .option('--ttl <seconds>', 'expire the message after this time', secondsParser(0.001, 31_536_000))
    .option('--key <text>', 'idempotency key; retries with the same key are deduplicated')
    .addOption(
      new Option('--ack <when>', 'all or local; both wait for replication to every node')
        .choices(['all', 'local'])
        .default('all'),
    )
    .option('--min-replicas <number>', 'fail if fewer replicas are available', numberParser(1, 256, true), 1)
    .action(publish)
