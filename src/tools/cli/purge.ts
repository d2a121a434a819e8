// `carillon purge`: removes the retained messages and last values of channels from all nodes.
import { type Command, Option } from 'commander'
import { awaitOutcome, createClient, requireConfirmation } from './client.js'
import { addServerFlags, createCommand } from './flags.js'
import { type InspectFlags, surveySeconds } from './inspect.js'
import { CommandError, print } from './terminal.js'

interface PurgeFlags extends Pick<InspectFlags, 'server' | 'json' | 'timeout'> {
  readonly channel?: readonly string[]
  readonly pattern?: readonly string[]
  readonly tenant: string
}

/** Runs `carillon purge`: removes the messages of the given channels, and fails unless all nodes confirm that. */
const purge = async (flags: PurgeFlags): Promise<void> => {
  const { server: servers, channel: channels = [], pattern: patterns = [], tenant, json, timeout } = flags
  const names = [...channels, ...patterns].join(', ')
  if (names === '') throw new CommandError(2, 'specify --channel or --pattern')
  const client = createClient({ servers, tenant })
  const call = client.purge({ channels, patterns }, { timeoutMs: timeout * 1000 })
  const result = await awaitOutcome(call).finally(() => client.close())
  const answered = result.answered.join(', ')
  await print(json ? JSON.stringify(result) : `Purged ${names} in tenant ${tenant}.\nConfirmed by ${answered}.`)
  requireConfirmation(result, 'purge')
}

export const command = (): Command =>
  addServerFlags(createCommand('purge', [`carillon purge --channel user:42 --pattern 'doc:42:*'`]), surveySeconds)
    .description('Remove the retained messages of channels. Requires the purge and publish permissions.')
    .option('--channel <name...>', 'channels to purge')
    .option('--pattern <pattern...>', 'purge all channels that begin with the text before the final *')
    .addOption(new Option('--tenant <name>', 'tenant of the channels').env('CARILLON_TENANT').default('main'))
    .option('--json', 'print JSON', false)
    .action(purge)
