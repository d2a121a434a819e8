// `carillon clients`: lists who is connected to any node, and what has lately gone wrong for one user.
import type { Command } from 'commander'
import { clientTable, describeTotal, eventTable } from '../admin/page/tables.js'
import { type ClientList, rowLimits } from '../core/inspection.js'
import { numberFrom } from './flags.js'
import { checkCoverage, createSurveyCommand, type InspectFlags, inspect, tableLines } from './inspect.js'
import { print } from './terminal.js'

const clients = async (flags: InspectFlags & { readonly user?: string }): Promise<void> => {
  const list = await inspect<ClientList>('/clients', flags, { user: flags.user })
  const lines = [describeTotal(list), '', ...tableLines(clientTable(list)), ...tableLines(eventTable(list))]
  if (flags.user !== undefined && list.events.every(({ user }) => user === undefined))
    lines.push('No refusal, gap or disconnect of this user is on record.')
  await print(flags.json ? JSON.stringify(list) : lines.join('\n').trimEnd())
  checkCoverage(list)
}

export const command = (): Command =>
  createSurveyCommand('clients', ['carillon clients --user 42', 'carillon clients --channel orders --tenant shop'])
    .description('List the clients of all nodes. Needs admin rights. Exit status 1 if a node does not answer.')
    .option('--user <user>', 'only this user, with the latest refusals, gaps and disconnects')
    .option(
      '--limit <number>',
      'the most clients to list',
      numberFrom(1, rowLimits.clients[1], true),
      rowLimits.clients[0],
    )
    .action(clients)
