import { randomUUID } from 'node:crypto'
import { clientFor, outcomeOf } from './client.js'
import { Failure } from './failure.js'
import type { ServerFlags } from './flags.js'
import { print } from './terminal.js'

export interface NotifyFlags extends ServerFlags {
  readonly body?: string
  readonly priority: number
  readonly user?: string
  readonly client?: string
}

interface Sent {
  readonly message_id: string
}

const isSent = (json: unknown): boolean => typeof (json as Sent | undefined | null)?.message_id === 'string'

/**
 * Shows a notification to a user or in one client.
 * Clients until version 7.4 show messages on `user:ID`. Since 7.8 they show those on `notification:ID`.
 */
export const notify = async (title: string, flags: NotifyFlags): Promise<void> => {
  const { body, priority, user, client: to, timeout, database, server: servers } = flags
  if ((user === undefined) === (to === undefined)) throw new Failure(2, 'say for whom: either --user ID or --client ID')
  const client = clientFor({ servers, database, discover: false })
  const terms = { timeoutMs: timeout * 1000 }
  const request = {
    method: 'POST',
    path: `/${encodeURIComponent(database)}/bus/notify`,
    headers: { 'idempotency-key': randomUUID() },
    body: JSON.stringify({ title, body, priority, user, client: to }),
    isAnswer: isSent,
  } as const
  const { json } = await outcomeOf(client.request(request, { ...terms, changes: true }))
  if (user !== undefined) {
    const message = { type: 'user-notification', count: 1, content: [body ? `${title}\n${body}` : title] }
    await outcomeOf(client.publish(`notification:${user}`, message, terms))
  }
  await print((json as Sent).message_id)
}
