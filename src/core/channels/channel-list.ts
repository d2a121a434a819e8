// Lists a node's channels with their depth and rate, for the route `/channels` and the status page.
import type { ChannelList, ListedChannel } from '../status.js'
import type { Channel } from './channel.js'
import type { Channels } from './channels.js'
import { isLeaseDatabase, isPatternName } from './names.js'

/**
 * The maximum number of channels that one request examines. A node may have a million channels, and the search blocks
 * all other clients.
 */
const searchedMax = 10_000
const listedMax = 100
/** The message rate of a channel is averaged over this many milliseconds. */
const rateMs = 10_000
/**
 * The shortest time over which a rate is computed, so that one batch does not look like millions of messages a second.
 */
const leastSpanMs = 100

/**
 * Returns a channel's messages per second. It is computed from the times of the kept messages, so publishing needs no
 * counter.
 */
const rateOf = ({ ring, retention }: Channel, nowMs: number): number => {
  const since = nowMs - rateMs
  const oldestMs = ring.at(0)?.bornMs ?? since
  // If the channel is at its message limit, average over the time that its retained messages cover, which may be
  // shorter than `rateMs`.
  const spanMs = ring.length >= retention.count && oldestMs > since ? nowMs - oldestMs : rateMs
  const rate = (ring.length - ring.search((entry) => entry.bornMs < since)) / (Math.max(leastSpanMs, spanMs) / 1000)
  return Math.round(rate * 10) / 10
}

const describe = (channel: Channel, nowMs: number): ListedChannel => {
  const { database, name, ring, subscribers } = channel
  const rate = rateOf(channel, nowMs)
  const listed = { database, channel: name, depth: ring.length, rate, subscribers: subscribers.length }
  const last = ring.at(ring.length - 1)
  return last ? { ...listed, quietMs: Math.max(0, Math.round(nowMs - last.bornMs)) } : listed
}

/** Lists the first channels whose names contain `match`, ignoring case. */
export const listChannels = (stores: readonly Channels[], match: string, nowMs: number): ChannelList => {
  const text = match.toLowerCase()
  const total = stores.reduce((sum, { size }) => sum + size, 0)
  const channels: ListedChannel[] = []
  let searched = 0
  for (const store of stores)
    for (const channel of store.all()) {
      if (searched++ === searchedMax) return { total, truncated: true, channels }
      if (isPatternName(channel.name) || isLeaseDatabase(channel.database)) continue
      if (!channel.name.toLowerCase().includes(text)) continue
      if (channels.length === listedMax) return { total, truncated: true, channels }
      channels.push(describe(channel, nowMs))
    }
  return { total, truncated: false, channels }
}
