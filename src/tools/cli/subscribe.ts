// `carillon subscribe`: prints the messages of channels as lines of JSON, and the cursor with which to resume.
import { type Command, Option } from 'commander'
import type { ConnectOptions, Gap, Message, Subscription } from '../../sdk/client/index.js'
import { awaitOutcome, createClient, createStatusReporter } from './client.js'
import { collect, createClientCommand, numberParser, type ServerFlags } from './flags.js'
import { CommandError, onInterrupt, print, printMessage } from './terminal.js'

interface SubscribeFlags extends ServerFlags {
  readonly pattern?: readonly string[]
  readonly from: string
  readonly count: number
  readonly transport: ConnectOptions['transport']
  readonly quiet: boolean
}

/**
 * How often the client checks that its node still responds. This detects a node that hangs without closing its
 * connections.
 */
const pingIntervalMs = 3000

const gapDescriptions: { readonly [reason: string]: string } = {
  evicted: 'they were evicted',
  purged: 'they were purged',
  data_lost: 'the nodes that held them were lost',
  unknown_cursor: 'this cluster does not recognize the cursor',
}

/** Tells the user on standard error that messages were missed, even with `--quiet`. */
const reportGap = ({ reason, oldest }: Gap): void => {
  const oldestText = oldest === undefined ? '' : `; the oldest retained message is ${oldest}`
  printMessage(`carillon: gap: messages were missed: ${gapDescriptions[reason] ?? reason}${oldestText}`)
}

/** Returns the JSON that stands for a binary message on the transports without raw bytes. */
const formatBytes = ({ id, message, ephemeral }: Message<Uint8Array>): string =>
  JSON.stringify({ message_id: ephemeral ? undefined : id, base64: Buffer.from(message).toString('base64') })

/**
 * Formats a message as one line of JSON, with the payload as it was published. Parsing and re-serializing the payload
 * would change large numbers.
 */
const formatLine = (event: Message): string => {
  const { channel, channels, message, traceparent, sender } = event
  const binary = message instanceof Uint8Array || undefined
  const text = event.text ?? formatBytes(event as Message<Uint8Array>)
  // Replace line breaks with spaces. This is safe, because a line break inside a JSON string is always escaped.
  const oneLine = text.replace(/[\r\n]+/g, ' ')
  const rest = JSON.stringify({ traceparent, sender, binary }).slice(1)
  const head = JSON.stringify({ channel, channels }).slice(0, -1)
  const separator = rest === '}' ? '' : ','
  return `${head},"message":${oneLine}${separator}${rest}`
}

/** Prints a subscription's messages and reports its gaps. Returns after `count` messages; 0 means no limit. */
const printMessages = async (subscription: Subscription, count: number): Promise<void> => {
  let printed = 0
  for await (const event of subscription) {
    if (event.type === 'gap') reportGap(event)
    else {
      // Await each line, so that the cursor printed at exit covers only messages that were really written.
      await print(formatLine(event))
      printed++
      if (printed === count) return
    }
  }
}

/**
 * Runs `carillon subscribe`: prints the messages of the given channels and patterns. When interrupted, it prints the
 * cursor with which the user can resume.
 */
const subscribe = async (channelArguments: readonly string[], flags: SubscribeFlags): Promise<void> => {
  const { server: servers, tenant, transport, from, count, quiet, timeout, pattern: patterns = [] } = flags
  const channels = [...new Set(channelArguments)]
  if (channels.length + patterns.length === 0) throw new CommandError(2, 'specify a channel, or use --pattern')
  for (const name of channels.filter((each) => each.includes('*')))
    printMessage(`carillon: * is not a wildcard in a channel name. To match several channels, use --pattern '${name}'`)

  const client = createClient({ servers, tenant, transport, pingIntervalMs })
  const reporting = quiet ? {} : { onStatus: createStatusReporter([...channels, ...patterns]) }
  const options = { from, text: true, connectTimeoutMs: timeout * 1000, ...reporting }
  const subscription = client.subscribe({ channels, patterns: flags.pattern }, options)
  const removeSignalHandlers = onInterrupt(() => {
    if (!quiet) printMessage(`carillon: resume with --from ${subscription.cursor}`)
  })
  try {
    await awaitOutcome(printMessages(subscription, count))
  } finally {
    removeSignalHandlers()
    await client.close()
  }
}

export const command = (): Command =>
  createClientCommand('subscribe', [
    'carillon subscribe hello',
    'carillon subscribe orders invoices --from earliest --count 10',
    `carillon subscribe --pattern 'sensor:*' --from last`,
    'carillon subscribe events --server http://10.0.0.1:7400,http://10.0.0.2:7400 | jq .message',
  ])
    .description('Print the messages of channels as JSON lines. Fails over to another node, and reports gaps.')
    .alias('sub')
    .argument('[channel...]')
    .option('--pattern <pattern>', 'subscribe to all matching channels; * is a wildcard (repeatable)', collect)
    .option('--from <position>', 'now, earliest, last or last:N (per channel), or a cursor', 'now')
    .option('--count <number>', 'exit after this many messages; 0 means no limit', numberParser(0, 1e9, true), 0)
    .addOption(
      new Option('--transport <name>', 'WebSocket, SSE or long polling; auto uses the first that works')
        .choices(['auto', 'ws', 'sse', 'poll'])
        .default('auto'),
    )
    .option('--quiet', 'report only gaps and failures', false)
    .action(subscribe)
