// Publishes a quote every second to each `feed:` channel that has a subscriber.
import type { Bus } from 'carillon/client'

export async function runFeeds(bus: Bus, fetchQuote: (channel: string) => Promise<object>) {
  const timers = new Map<string, NodeJS.Timeout>()

  // Each publish gives up when the next quote is due. Otherwise outdated quotes would queue up during an outage.
  async function publishQuote(channel: string) {
    try {
      await bus.publish(channel, await fetchQuote(channel), { timeoutMs: 1000 })
    } catch (error) {
      console.error(error)
    }
  }

  const watcher = bus.watchChannels('feed:*', ({ type, channel }) => {
    clearInterval(timers.get(channel))
    timers.delete(channel)
    if (type === 'occupied') timers.set(channel, setInterval(publishQuote, 1000, channel))
  })
  await watcher.done.finally(() => timers.forEach(clearInterval))
}
