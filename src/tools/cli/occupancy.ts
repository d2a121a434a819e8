// `carillon occupancy`: shows how many subscribers channels have, and whether users are online.
import type { Command } from 'commander'
import { escapeInvisible } from '../../server/admin/page/format.js'
import { awaitOutcome, createClient } from './client.js'
import { createClientCommand, type ServerFlags } from './flags.js'
import { CommandError, formatTable, joinBlocks, print } from './terminal.js'

interface OccupancyFlags extends ServerFlags {
  readonly channel?: readonly string[]
  readonly user?: readonly string[]
  readonly json: boolean
}

/** Runs `carillon occupancy`: prints the subscriber counts of the given channels and the status of the given users. */
const occupancy = async (flags: OccupancyFlags): Promise<void> => {
  const { server: servers, tenant, channel: channels, user: users, timeout, json } = flags
  if (!channels && !users) throw new CommandError(2, 'specify --channel or --user')
  const client = createClient({ servers, tenant })
  const call = client.occupancy({ channels, users }, { timeoutMs: timeout * 1000 })
  const result = await awaitOutcome(call).finally(() => client.close())
  const toRows = (values: object) => Object.entries(values).map(([name, value]) => [escapeInvisible(name), `${value}`])
  const tables = joinBlocks(
    formatTable(['channel', 'subscribers'], toRows(result.channels)),
    formatTable(['user', 'status'], toRows(result.users)),
  )
  await print(json ? JSON.stringify(result) : tables.join('\n'))
}

export const command = (): Command =>
  createClientCommand('occupancy', [
    'carillon occupancy --channel feed:1 feed:2',
    'carillon occupancy --user 42 --json',
  ])
    .description('Count subscribers, and show whether users are online. Requires the occupancy permission.')
    .option('--channel <name...>', 'channels to look up; the nodes need --track-channels')
    .option('--user <id...>', 'user IDs (the sub claim) to look up; the nodes need --track-users')
    .option('--json', 'print JSON', false)
    .action(occupancy)
