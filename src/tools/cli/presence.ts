// `carillon presence`: shows who is in a room, and can join the room as a member.
import type { Command } from 'commander'
import type { Member, PresenceOptions, Room } from '../../sdk/client/index.js'
import { awaitOutcome, createClient, createStatusReporter } from './client.js'
import { createClientCommand, parseObjectFlag, type ServerFlags } from './flags.js'
import { CommandError, onInterrupt, print } from './terminal.js'

interface PresenceFlags extends ServerFlags {
  readonly watch: boolean
  readonly member?: string
  readonly info?: object
  readonly state?: object
}

/**
 * Returns presence listeners that print each member list as one line of JSON, together with who has joined and left
 * since the previous line.
 */
const createPrinters = (): PresenceOptions<object> => {
  const joined: string[] = []
  const left: string[] = []
  return {
    onJoin: ({ id }: Member<object>) => joined.push(id),
    onLeave: ({ id }: Member<object>) => left.push(id),
    onChange: (room: Room<object>) =>
      print(JSON.stringify({ ...room, joined: joined.splice(0), left: left.splice(0) })),
  }
}

/**
 * Runs `carillon presence`. By default it prints the room's members once. With `--watch` or `--member` it keeps
 * running, and prints the members after each change.
 */
const presence = async (room: string, flags: PresenceFlags): Promise<void> => {
  const { server: servers, tenant, timeout, member, info, state } = flags
  if ((info ?? state) && member === undefined) throw new CommandError(2, `--${info ? 'info' : 'state'} needs --member`)
  const keepsRunning = flags.watch || member !== undefined
  // Silence the client's `onError`, because the command itself prints the error that ends it.
  const client = createClient({ servers, tenant, discover: keepsRunning, onError: () => {} })
  const listeners = keepsRunning ? { ...createPrinters(), onStatus: createStatusReporter([`presence:${room}`]) } : {}
  // On Ctrl-C, close the client before exiting, so that this member leaves the room immediately.
  const removeSignalHandlers = onInterrupt(() => client.close())
  try {
    const watched = client.presence<object>(room, { member, info, connectTimeoutMs: timeout * 1000, ...listeners })
    if (state) await awaitOutcome(watched.ready.then(() => watched.update(state)))
    await awaitOutcome(keepsRunning ? watched.done : watched.ready)
    if (!keepsRunning) await print(JSON.stringify({ count: watched.count, members: watched.members }))
  } finally {
    removeSignalHandlers()
    await client.close()
  }
}

export const command = (): Command =>
  createClientCommand('presence', [
    'carillon presence room:1',
    'carillon presence room:1 --watch',
    `carillon presence room:1 --member ann --info '{"name":"Ann"}'`,
  ])
    .description('List the members of a room, or join it. Prints JSON.')
    .argument('<room>')
    .option('--watch', 'keep running, and print a line after each change', false)
    .option('--member <id>', 'join the room with this member ID; implies --watch')
    .option('--info <json>', 'profile that other members see, such as a name', parseObjectFlag)
    .option('--state <json>', 'state that other members see, such as a status', parseObjectFlag)
    .action(presence)
