// `carillon revoke`: revokes a user's access on all nodes, lifts a ban, or lists the active revocations and bans.
import { type Command, InvalidArgumentError, Option } from 'commander'
import { allTenants } from '../../core/channels/revocations.js'
import { escapeInvisible, formatCount } from '../../server/admin/page/format.js'
import { parseSeconds } from '../../server/config/validate.js'
import type { RevocationList } from '../../shared/inspection.js'
import { awaitOutcome, createClient, requireConfirmation } from './client.js'
import { addServerFlags, createCommand } from './flags.js'
import { type InspectFlags, inspect, surveySeconds } from './inspect.js'
import { CommandError, formatTable, joinBlocks, print, printMessage } from './terminal.js'

interface RevokeFlags extends InspectFlags {
  readonly ban?: Date | 'forever'
  readonly lift?: true
  readonly list?: true
}

/**
 * Parses the value of `--ban` (`forever`, a duration or a date) into the end of the ban, which must be in the future.
 */
const parseBan = (text: string): Date | 'forever' => {
  if (text === 'forever') return text
  const isDate = /^\d{4}-\d\d-\d\d/.test(text)
  const end = new Date(isDate ? text : Date.now() + 1000 * parseSeconds(text))
  if (end.getTime() > Date.now()) return end
  throw new InvalidArgumentError('It must be forever, a duration (24h), or a future time (2030-01-31T12:00Z).')
}

/** Runs `carillon revoke --list`: prints the revocations and bans of one user, or of all users. */
const list = async (user: string | undefined, flags: RevokeFlags): Promise<void> => {
  const response = await inspect<RevocationList>('/revocations', flags, { user })
  const { node, total, revocations } = response
  const rows = revocations.map(({ user, tenant, kind, time, until = 'never' }) =>
    [user, tenant, kind === 'ban' ? 'all tokens (banned)' : `tokens issued before ${time}`, until].map(escapeInvisible),
  )
  const shown = total > rows.length ? `, ${rows.length} shown` : ''
  const table = formatTable(['user', 'tenant', 'revoked', 'expires'], rows)
  const summary = `${node} has ${formatCount(total, 'revocation')}${shown}.`
  await print(flags.json ? JSON.stringify(response) : joinBlocks(table, [summary]).join('\n'))
}

/** Returns the sentence that tells what the command has done: lifted a ban, revoked tokens, or banned the user. */
const describe = (user: string, { ban, lift }: RevokeFlags): string => {
  if (lift) return `${user} is no longer banned`
  if (!ban) return `All tokens issued to ${user} so far are revoked`
  return `${user} is banned until ${ban === 'forever' ? 'you lift the ban' : ban.toISOString()}`
}

/**
 * Runs `carillon revoke`: revokes a user's tokens, bans the user or lifts a ban, and fails unless all nodes confirm the
 * change. With `--list`, it only prints the current revocations.
 */
const revoke = async (user: string | undefined, flags: RevokeFlags): Promise<void> => {
  if (flags.list) return list(user, flags)
  if (user === undefined) throw new CommandError(2, 'specify a user, or use --list')
  const { server: servers, tenant = allTenants, ban, lift, json, timeout } = flags
  const client = createClient({ servers, tenant })
  const timeoutMs = timeout * 1000
  const call = lift ? client.liftBan(user, { timeoutMs }) : client.revoke(user, { ban, timeoutMs })
  const result = await awaitOutcome(call).finally(() => client.close())

  const where = tenant === allTenants ? 'all tenants' : `tenant ${tenant}`
  const answered = result.answered.join(', ')
  await print(json ? JSON.stringify(result) : `${describe(user, flags)}, in ${where}.\nConfirmed by ${answered}.`)
  if (ban && !result.saved)
    printMessage(
      'carillon: the ban is lost if all nodes stop, unless they use --state-file or JetStream with file storage',
    )
  requireConfirmation(result, 'change')
}

export const command = (): Command =>
  addServerFlags(
    createCommand('revoke', ['carillon revoke 42', 'carillon revoke 42 --ban 24h', 'carillon revoke --list']),
    surveySeconds,
  )
    .description("Disconnect or ban a user, and revoke the user's tokens. Requires the revoke or admin permission.")
    .argument('[user]', 'user ID (the sub claim)')
    .option('--ban <until>', 'also refuse new tokens: forever, for a duration, or until a time', parseBan)
    .addOption(new Option('--lift', 'lift the ban; revoked tokens stay revoked').conflicts('ban'))
    .addOption(new Option('--list', 'list the revocations and bans').conflicts(['ban', 'lift']))
    .addOption(new Option('--tenant <name>', 'apply to this tenant only (default: all)').env('CARILLON_TENANT'))
    .option('--json', 'print JSON', false)
    .action(revoke)
