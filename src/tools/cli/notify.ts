// `carillon notify`: shows a notification to a user of Tryton.
import type { Command } from 'commander'
import { type Notification, toNotificationMessages } from '../../server/protocols/tryton/index.js'
import { awaitOutcome, createClient } from './client.js'
import { createClientCommand, numberParser, type ServerFlags } from './flags.js'
import { CommandError, print } from './terminal.js'

/** Runs `carillon notify`, which makes Tryton show a notification to a user, or in one particular client. */
const notify = async (title: string, flags: ServerFlags & Notification): Promise<void> => {
  const hasOneRecipient = Boolean(flags.user) !== Boolean(flags.client)
  if (!hasOneRecipient) throw new CommandError(2, 'specify either --user ID or --client ID')
  const client = createClient({ servers: flags.server, tenant: flags.tenant, discover: false })
  const ids: string[] = []
  for (const [channel, message] of toNotificationMessages(title, flags)) {
    const { id } = await awaitOutcome(client.publish(channel, message, { timeoutMs: flags.timeout * 1000 }))
    ids.push(id)
  }
  await print(ids[0] ?? '')
}

export const command = (): Command =>
  createClientCommand('notify', [
    `carillon notify 'Backup done' --user 42 --tenant tryton`,
    `carillon notify 'Hello' --body 'How are you?' --priority 2 --client 6f1c5f0e --tenant tryton`,
  ])
    .description('Send a notification to a Tryton user or client. Prints the message ID.')
    .argument('<title>')
    .option('--body <text>', 'text below the title')
    .option('--priority <number>', 'priority from 0 to 3', numberParser(0, 3, true), 1)
    .option('--user <id>', 'ID of a res.user record; sets the unread count to 1. For Tryton 7.6, use --client')
    .option('--client <id>', 'Tryton client ID')
    .action(notify)
