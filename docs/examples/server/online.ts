import { bus } from './bus.js'

const prefix = 'presence:user:'

/** Calls back once for each user whose last browser tab has closed. */
export function trackUsers(wentOffline: (id: string) => Promise<void>) {
  /** For each user who is online, how many checks in a row have missed them. Keep this in your database. */
  const online = new Map<string, number>()

  async function set(id: string, isOnline: boolean) {
    if (isOnline) online.set(id, 0)
    else if (online.delete(id)) await wentOffline(id)
  }

  bus.subscribe({ patterns: [`${prefix}*`] }, ({ type, channel, message }) => {
    if (type === 'message') return set(channel.slice(prefix.length), message.count > 0)
  })

  // Finds leaves that were missed in a gap. Two misses in a row are required, so that users have time to reconnect.
  async function check() {
    const ids = [...online.keys()]
    for (let i = 0; i < ids.length; i += 1000) {
      const some = ids.slice(i, i + 1000)
      const rooms = some.map((id) => prefix + id)
      const { messages } = await bus.history(rooms, { from: 'last' })
      const occupied = new Set(messages.filter(({ message }) => message.count > 0).map(({ channel }) => channel))
      for (const id of some.filter((id) => online.has(id))) {
        const misses = occupied.has(prefix + id) ? 0 : (online.get(id) ?? 0) + 1
        if (misses < 2) online.set(id, misses)
        else await set(id, false)
      }
    }
  }
  setInterval(() => check().catch(console.error), 30_000)
}
