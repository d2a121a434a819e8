import { HttpClient } from './http-client.js'
import { clock, write } from './message.js'
import type { Job } from './plan.js'

const batch = 100

/** Publishes this many messages to each channel, so that they are kept before a measurement. */
export const fill = async (
  { database, prefix, size }: Pick<Job, 'database' | 'prefix' | 'size'>,
  url: string,
  channels: readonly number[],
  count: number,
): Promise<void> => {
  const client = new HttpClient(url)
  for (const channel of channels)
    for (let n = 1; n <= count; n += batch) {
      const messages = Array.from({ length: Math.min(batch, count - n + 1) }, (_, i) => {
        const message = write({ publisher: 0, channel, n: n + i, at: clock() }, size)
        return `{"channel":"${prefix}${channel}","message":${message}}`
      })
      const status = await new Promise((resolve) => {
        client.post(`/${database}/bus/publish`, `{"messages":[${messages.join(',')}]}`, resolve)
      })
      if (status !== 200) throw new Error(`a message before the measurement was refused with status ${status}`)
    }
  client.close()
}
