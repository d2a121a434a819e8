// Stores how far the endpoint has received each tenant's messages. A position is a message of an internal tenant, on a
// channel that is named after its own tenant, so it is replicated like any other.
import { patternName, positionTenant } from '../../core/channels/names.js'
import type { NewMessage } from '../../core/log/record.js'
import type { Delivery } from '../../core/step.js'
import type { PageQuery } from '../http/read-page.js'

export const toPositionMessage = (tenant: string, cursor: string): NewMessage => ({
  tenant: positionTenant,
  channel: tenant,
  head: '',
  tail: `"cursor":"${cursor}"}`,
})

/** Returns the stored cursor of each tenant. */
export const readPositions = async (read: (query: PageQuery) => Promise<Delivery>): Promise<Map<string, string>> => {
  const positions = new Map<string, string>()
  const query = { tenant: positionTenant, channels: [patternName('*')], limit: 1000, needsBarrier: true }
  let from: PageQuery['from'] | undefined = 'earliest'
  while (from) {
    const page: Delivery = await read({ ...query, from })
    for (const { channel, tail } of page.messages) positions.set(channel, JSON.parse(`{${tail}`).cursor)
    from = page.more && { cursor: page.cursor }
  }
  return positions
}
