// `carillon history`: prints the retained messages of one channel with their times and senders, and then exits.
import type { Command } from 'commander'
import { escapeInvisible, formatCount } from '../../server/admin/page/format.js'
import type { HistoryPage } from '../../shared/inspection.js'
import { createClientCommand } from './flags.js'
import { type InspectFlags, inspect } from './inspect.js'
import { print, printMessage } from './terminal.js'

/**
 * Formats a message as one line of text or JSON, with its time and sender. The payload is inserted as it was published,
 * because parsing it would change large numbers.
 */
const formatLine = ({ time, sender, text, binary }: HistoryPage['messages'][number], json: boolean): string => {
  const message = text.replace(/[\r\n]+/g, ' ')
  if (json) return `${JSON.stringify({ time, sender, binary }).slice(0, -1)},"message":${message}}`
  return escapeInvisible(`${time}  ${sender ?? '-'}  ${binary ? 'binary ' : ''}${message}`)
}

/** Runs `carillon history`: requests a channel's retained messages page by page, and prints each message and gap. */
const history = async (channel: string, flags: InspectFlags & { readonly from: string }): Promise<void> => {
  let count = 0
  let end: string | undefined
  let from: string | undefined = flags.from
  while (from !== undefined) {
    const { time, gap, messages, next }: HistoryPage = await inspect('/history', flags, { channel, from })
    if (gap) await print(flags.json ? '{"gap":true}' : 'Gap: earlier messages were evicted or purged.')
    for (const message of messages) await print(formatLine(message, flags.json))
    count += messages.length
    // Print only messages up to the time of the first request, because a busy channel may grow faster than it can be
    // printed.
    end ??= time
    const isPastEnd: boolean = (messages.at(-1)?.time ?? '') > end
    from = isPastEnd ? undefined : next
  }
  const hint = count === 0 && channel.includes('*') ? ' (history takes one channel, not a pattern)' : ''
  printMessage(`carillon: ${formatCount(count, 'message')} in ${channel}, tenant ${flags.tenant}${hint}`)
}

export const command = (): Command =>
  createClientCommand('history', ['carillon history user:42', 'carillon history orders --from last:10 --json'])
    .description('Print the retained messages of a channel. Requires the admin and subscribe permissions.')
    .argument('<channel>')
    .option('--from <position>', 'earliest, last:N (messages), last:Ns (seconds), or a cursor', 'earliest')
    .option('--json', 'print one JSON line per message', false)
    .action(history)
