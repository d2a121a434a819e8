import { type Command, Option } from 'commander'
import type { ConnectOptions, Gap, Message, Status, Subscription } from '../client/index.js'
import { clientFor, outcomeOf } from './client.js'
import { clientCommandOf, numberFrom, type ServerFlags } from './flags.js'
import { onInterrupt, print, say } from './terminal.js'

interface SubscribeFlags extends ServerFlags {
  readonly from: string
  readonly count: number
  readonly transport: ConnectOptions['transport']
  readonly quiet: boolean
}

/** Interval between checks of the node. It detects nodes that stop responding without closing connections. */
const checkMs = 3000

const gapWords: { readonly [reason: string]: string } = {
  evicted: 'they were no longer retained',
  unknown_origin: 'the cursor comes from nodes that this cluster no longer knows',
}

/** Reports missing messages, even with --quiet. */
const reportGap = ({ reason, oldest }: Gap): void => {
  const kept = oldest === undefined ? '' : `; the oldest kept is ${oldest}`
  say(`carillon: gap: messages are missing here: ${gapWords[reason] ?? reason}${kept}`)
}

/** Prints the message exactly as published. Parsing and serializing would change large numbers. */
const lineOf = ({ channel, text = '', late, traceparent }: Message): string => {
  // Line breaks occur only between the tokens of JSON, because strings escape them.
  const oneLine = text.replace(/[\r\n]+/g, ' ')
  const trace = traceparent === undefined ? '' : `,"traceparent":"${traceparent}"`
  return `{"channel":${JSON.stringify(channel)},"message":${oneLine}${late ? ',"late":true' : ''}${trace}}`
}

/** Reports the server in use, and problems that last longer than one switch. */
const statusReporter = (channels: readonly string[]): ((status: Status) => void) => {
  let at = ''
  let waits = 0
  return (status) => {
    if (status.type === 'ended') return
    if (status.type === 'waiting') {
      if (++waits === 2) say(`carillon: still trying: ${status.server}: ${status.why}`)
      return
    }
    const { server } = status
    if (at === '') say(`carillon: subscribed to ${channels.join(', ')} at ${server}`)
    else if (at !== server || waits > 1) say(`carillon: continuing at ${server}`)
    at = server
    waits = 0
  }
}

const follow = async (subscription: Subscription, count: number): Promise<void> => {
  let printed = 0
  for await (const event of subscription) {
    if (event.type === 'gap') reportGap(event)
    else {
      // One line at a time: then the cursor passes only lines that the system has taken.
      await print(lineOf(event))
      if (++printed === count) return
    }
  }
}

const subscribe = async (given: readonly string[], flags: SubscribeFlags): Promise<void> => {
  const { server: servers, database, transport, from, count, quiet, timeout } = flags
  const channels = [...new Set(given)]
  const client = clientFor({ servers, database, transport, checkMs })
  const reporting = quiet ? {} : { onStatus: statusReporter(channels) }
  const options = { from, text: true, connectMs: timeout * 1000, ...reporting }
  const subscription = client.subscribe(channels, options)
  const release = onInterrupt(() => {
    if (!quiet) say(`carillon: continue with --from ${subscription.cursor}`)
  })
  try {
    await outcomeOf(follow(subscription, count))
  } finally {
    release()
    await client.close()
  }
}

export const command = (): Command =>
  clientCommandOf('subscribe', [
    'carillon subscribe hello',
    'carillon subscribe orders invoices --from earliest --count 10',
    'carillon subscribe events --server http://10.0.0.1:7400,http://10.0.0.2:7400 | jq .message',
  ])
    .description(
      'Print one JSON line per message. Continues at another node when one fails, and reports missing messages.',
    )
    .alias('sub')
    .argument('<channel...>')
    .option('--from <position>', 'now, earliest or a cursor', 'now')
    .option('--count <number>', 'end after this many messages; 0 never ends', numberFrom(0, 1e9, true), 0)
    .addOption(
      new Option('--transport <name>', 'WebSocket, server-sent events or long polls; auto takes the first that works')
        .choices(['auto', 'ws', 'sse', 'poll'])
        .default('auto'),
    )
    .option('--quiet', 'report only gaps and failures', false)
    .action(subscribe)
