// Formats the responses to admin queries about users and channels as tables, for both the status page and the command
// line.
import type { ClientList, Coverage, TopRow, TopRows } from '../../../shared/inspection.js'
import { bytes, escapeInvisible, formatCount, whole } from './format.js'

export interface PageTable {
  readonly head: readonly string[]
  readonly rows: readonly (readonly string[])[]
}

/** Creates a table and escapes every cell, because the cells contain names that clients have chosen. */
const createTable = (head: PageTable['head'], rows: PageTable['rows']): PageTable => ({
  head,
  rows: rows.map((row) => row.map((cell) => escapeInvisible(cell).replace(/[\t\n]/g, ' '))),
})

/** Formats an ISO time in the reader's time zone, such as "5 Jan 2030, 14:03:09". */
const formatTime = (time: string | undefined): string =>
  time ? new Date(time).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'medium' }) : '-'

const noChannels = '(none: unsubscribed, or paused by a slow handler)'

/** Returns the table of connected clients, with one row for each. */
export const clientTable = ({ clients }: ClientList): PageTable => {
  const rows = clients.map(({ node, user = '-', address, tenant, transport, since, expires, channels, ...client }) => {
    const progress = client.behind ? 'catching up' : 'none'
    const backlog = client.behind_bytes > 0 ? bytes(client.behind_bytes) : progress
    const more = client.channel_count - channels.length
    const suffix = more > 0 ? ` and ${whole(more)} more` : ''
    const names = `${channels.join(', ')}${suffix}` || noChannels
    return [node, user, address, tenant, transport, formatTime(since), backlog, formatTime(expires), names]
  })
  const head = ['Node', 'User', 'Address', 'Tenant', 'Transport', 'Connected', 'Backlog', 'Token expires', 'Channels']
  return createTable(head, rows)
}

export const eventTable = ({ events }: ClientList): PageTable =>
  createTable(
    ['Time', 'Node', 'User', 'Address', 'Tenant', 'Event', 'Count', 'Reason'],
    events.map(({ time, node, user = '(unknown)', address, tenant, type, count, reason }) => {
      return [formatTime(time), node, user, address, tenant || '-', type, whole(count), reason]
    }),
  )

export const figureTitles = ['Messages/s', 'Retained', 'Size', 'Subscribers']

export const figuresOf = (row: TopRow): readonly string[] => [
  whole(row.rate),
  whole(row.messages),
  bytes(row.bytes),
  whole(row.subscribers),
]

/** Returns the table of the top channels, users or tenants. That of tenants has no column for a name. */
export const topTable = (top: TopRows, kind: keyof TopRows): PageTable => {
  const titles = { channels: ['Channel'], users: ['User'], tenants: [] }[kind]
  const rows = top[kind].map((row) => [...titles.map(() => row.name || '(anonymous)'), row.tenant, ...figuresOf(row)])
  return createTable([...titles, 'Tenant', ...figureTitles], rows)
}

export const describeTotal = ({ total, clients }: ClientList): string =>
  `${formatCount(total, 'client')} connected${total > clients.length ? `, ${whole(clients.length)} shown` : ''}.`

/** Returns a warning if some nodes did not respond to a query, and otherwise the empty string. */
export const describeMissing = ({ missing }: Coverage): string =>
  missing.length === 0 ? '' : `No response from ${missing.join(', ')}, so the results may be incomplete.`
