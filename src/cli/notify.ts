import type { Command } from 'commander'
import { clientFor, outcomeOf } from './client.js'
import { clientCommandOf, numberFrom, type ServerFlags } from './flags.js'
import { Failure, print } from './terminal.js'

interface NotifyFlags extends ServerFlags {
  readonly body?: string
  readonly priority: number
  readonly user?: string
  readonly client?: string
}

/**
 * Shows a notification to a user or in one client.
 * Clients until version 7.4 show messages on `user:ID`. Since 7.8 they show those on `notification:ID`.
 */
const notify = async (title: string, flags: NotifyFlags): Promise<void> => {
  const { body, priority, user, client: to, timeout, database, server: servers } = flags
  if ((user === undefined) === (to === undefined)) throw new Failure(2, 'give either --user ID or --client ID')
  const client = clientFor({ servers, database, discover: false })
  const terms = { timeoutMs: timeout * 1000 }
  const notification = { type: 'notification', title, body: body ?? null, priority }
  const sent = await outcomeOf(client.publish(to === undefined ? `user:${user}` : `client:${to}`, notification, terms))
  if (user !== undefined) {
    const message = { type: 'user-notification', count: 1, content: [body ? `${title}\n${body}` : title] }
    await outcomeOf(client.publish(`notification:${user}`, message, terms))
  }
  await print(sent.message_id)
}

export const command = (): Command =>
  clientCommandOf('notify', [
    `carillon notify 'Backup done' --user 1 --database tryton`,
    `carillon notify 'Hello' --body 'How are you?' --priority 2 --client 6f1c5f0e --database tryton`,
  ])
    .description('Show a notification in the Tryton clients of a user, or in one client. Prints its id.')
    .argument('<title>')
    .option('--body <text>', 'text below the title')
    .option('--priority <number>', '0 to 3', numberFrom(0, 3, true), 1)
    .option('--user <id>', 'id of the user in Tryton; clients of version 7.6 show only what is for --client')
    .option('--client <id>', 'id of one client')
    .action(notify)
