// `carillon revoke`: removes users from channels or revokes their whole access, on all nodes. It also lifts a ban, or
// lists the active revocations and bans.
import { type Command, InvalidArgumentError, Option } from 'commander'
import { allTenants } from '../../core/channels/revocations.js'
import { escapeInvisible, formatCount } from '../../server/admin/page/format.js'
import { parseSeconds } from '../../server/config/validate.js'
import type { RevocationList } from '../../shared/inspection.js'
import { awaitOutcome, createClient, requireConfirmation } from './client.js'
import { addServerFlags, collect, createCommand } from './flags.js'
import { type InspectFlags, inspect, surveySeconds } from './inspect.js'
import { CommandError, formatTable, joinBlocks, print, printMessage } from './terminal.js'

interface RevokeFlags extends Omit<InspectFlags, 'channel'> {
  readonly channel?: readonly string[]
  readonly pattern?: readonly string[]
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

/** Returns what one revocation of the list covers. */
const describeRow = ({ kind, channel, pattern, time }: RevocationList['revocations'][number]): string => {
  if (kind === 'ban') return 'all tokens (banned)'
  return `${channel ?? pattern ?? 'all channels'}, for tokens up to ${time}`
}

/** Runs `carillon revoke --list`: prints the revocations and bans of one user, or of all users. */
const list = async (users: readonly string[], { channel = [], pattern = [], ...flags }: RevokeFlags): Promise<void> => {
  const names = [...channel, ...pattern]
  if (users.length > 1 || names.length > 1) throw new CommandError(2, '--list takes one user and one channel at most')
  const response = await inspect<RevocationList>('/revocations', flags, { user: users[0], channel: names[0] })
  const { node, total, revocations } = response
  const rows = revocations.map((row) =>
    [row.user, row.tenant, describeRow(row), row.until ?? 'never'].map(escapeInvisible),
  )
  const shown = total > rows.length ? `, ${rows.length} shown` : ''
  const table = formatTable(['user', 'tenant', 'revoked', 'expires'], rows)
  const summary = `${node} has ${formatCount(total, 'revocation')}${shown}.`
  await print(flags.json ? JSON.stringify(response) : joinBlocks(table, [summary]).join('\n'))
}

/** Returns the sentence that tells what the command has done: lifted a ban, revoked access, or banned users. */
const describe = (users: readonly string[], { ban, lift, channel = [], pattern = [] }: RevokeFlags): string => {
  const names = users.join(', ')
  const subject = `${names} ${users.length > 1 ? 'are' : 'is'}`
  const targets = [...channel, ...pattern].map((name) => JSON.stringify(name)).join(' and ')
  if (lift) return `${subject} no longer banned`
  if (targets) return `${subject} removed from ${targets}`
  if (!ban) return `All tokens issued to ${names} so far are revoked`
  return `${subject} banned until ${ban === 'forever' ? 'you lift the ban' : ban.toISOString()}`
}

/**
 * Runs `carillon revoke`: removes users from channels, revokes their tokens, bans them or lifts a ban, and fails unless
 * all nodes confirm the change. With `--list`, it only prints the current revocations.
 */
const revoke = async (users: readonly string[], flags: RevokeFlags): Promise<void> => {
  if (flags.list) return list(users, flags)
  const { server: servers, tenant = allTenants, channel: channels, pattern: patterns, ban, lift, json, timeout } = flags
  const [user] = users
  if (user === undefined) throw new CommandError(2, 'specify a user, or use --list')
  if (lift && users.length > 1) throw new CommandError(2, '--lift takes one user')
  const client = createClient({ servers, tenant })
  const timeoutMs = timeout * 1000
  const call = lift ? client.liftBan(user, { timeoutMs }) : client.revoke(users, { channels, patterns, ban, timeoutMs })
  const result = await awaitOutcome(call).finally(() => client.close())

  const where = tenant === allTenants ? 'all tenants' : `tenant ${tenant}`
  const answered = result.answered.join(', ')
  await print(json ? JSON.stringify(result) : `${describe(users, flags)}, in ${where}.\nConfirmed by ${answered}.`)
  if (!ban && !lift && !json)
    printMessage('carillon: a new token works again, so change the permissions in your backend first')
  requireConfirmation(result, 'change')
}

export const command = (): Command =>
  addServerFlags(
    createCommand('revoke', [
      'carillon revoke 42',
      'carillon revoke 42 43 --channel doc:7',
      'carillon revoke 42 --ban 24h',
      'carillon revoke --list',
    ]),
    surveySeconds,
  )
    .description('Remove users from channels, or disconnect or ban them. Requires the revoke or admin permission.')
    .argument('[users...]', 'user IDs (the sub claim)')
    .option(
      '--channel <name>',
      'only remove the users from this channel, its subchannels and their rooms (repeatable)',
      collect,
    )
    .option(
      '--pattern <pattern>',
      'only remove the users from the channels of a pattern that ends in * (repeatable)',
      collect,
    )
    .option('--ban <until>', 'also refuse new tokens: forever, for a duration, or until a time', parseBan)
    .addOption(
      new Option('--lift', 'lift the ban; revoked tokens stay revoked').conflicts(['ban', 'channel', 'pattern']),
    )
    .addOption(new Option('--list', 'list the revocations and bans (admin only)').conflicts(['ban', 'lift']))
    .addOption(new Option('--tenant <name>', 'apply to this tenant only (default: all)').env('CARILLON_TENANT'))
    .option('--json', 'print JSON', false)
    .action(revoke)
