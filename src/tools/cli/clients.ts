// `carillon clients`: lists the clients of all nodes, and one user's recent refusals, gaps and disconnects.
import type { Command } from 'commander'
import { clientTable, describeTotal, eventTable } from '../../server/admin/page/tables.js'
import { type ClientList, rowLimits } from '../../shared/inspection.js'
import { numberParser } from './flags.js'
import { checkCoverage, createSurveyCommand, formatTables, type InspectFlags, inspect } from './inspect.js'
import { joinBlocks, print } from './terminal.js'

/** Runs `carillon clients`: prints the connected clients and their recent events, as tables or as JSON. */
const clients = async (flags: InspectFlags & { readonly user?: string }): Promise<void> => {
  const list = await inspect<ClientList>('/clients', flags, { user: flags.user })
  const hasNoUserEvents = flags.user !== undefined && list.events.every(({ user }) => user === undefined)
  const footer = hasNoUserEvents ? ['No recent refusals, gaps or disconnects for this user.'] : []
  const lines = joinBlocks([describeTotal(list)], formatTables(clientTable(list), eventTable(list)), footer)
  await print(flags.json ? JSON.stringify(list) : lines.join('\n'))
  checkCoverage(list)
}

export const command = (): Command =>
  createSurveyCommand('clients', ['carillon clients --user 42', 'carillon clients --channel orders --tenant shop'])
    .description('List connected clients. Requires the admin permission. Exits with 1 if a node does not respond.')
    .option('--user <user>', 'show only this user, including recent refusals, gaps and disconnects')
    .option('--limit <number>', 'maximum rows', numberParser(1, rowLimits.clients[1], true), rowLimits.clients[0])
    .action(clients)
