// Fills many tenants, and reads from them, for the tests of a node that loads them all.
import { inLanes } from '../../support/container-node.js'
import { ask } from '../../support/request.js'
import { until } from '../../support/until.js'

export interface Tenants {
  readonly count: number
  /** The size of each tenant's messages together, and of one message. */
  readonly bytes: number
  readonly messageBytes: number
}

const batchBytes = 200_000

/** Repeats a request until the node accepts it. */
const post = async (url: string, path: string, body: object): Promise<string> => {
  const { text } = await until(`${path} succeeds`, async () => {
    const reply = await ask(url, 'POST', path, body)
    return reply.status === 200 && reply
  })
  return text
}

/** Publishes each tenant's messages, and then one on the channel `end`. */
export const fillTenants = (url: string, { count, bytes, messageBytes }: Tenants): Promise<void> => {
  const message = { text: 'x'.repeat(messageBytes) }
  const length = Math.min(100, Math.ceil(batchBytes / messageBytes))
  const messages = Array.from({ length }, (_, n) => ({ channel: `busy:${n}`, message }))
  return inLanes(count, 4, async (n) => {
    const path = `/tenant-${n}/bus/publish`
    for (let sent = 0; sent < bytes; sent += length * messageBytes) await post(url, path, { messages })
    await post(url, path, { channel: 'end', message: {} })
  })
}

/** Resolves when the node has served the last message of each tenant. It polls `width` tenants at a time. */
export const readTenants = (url: string, { count }: Tenants, width = count): Promise<void> =>
  inLanes(count, width, (n) =>
    until(`tenant ${n} has its last message`, async () => {
      const text = await post(url, `/tenant-${n}/bus/poll`, { channels: ['end'], cursor: 'last:1', timeout: 0 })
      return JSON.parse(text).messages.length > 0
    }),
  )
