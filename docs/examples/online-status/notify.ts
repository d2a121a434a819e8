// Notifies a user, and also sends an email unless the user is online. While all nodes are down, both calls fail, and
// the email must still go out. The timeouts keep it from waiting for the default of 30 seconds.
import type { Bus } from 'carillon/client'
import { sendEmail } from '@/email'

export async function notify(bus: Bus, userId: string, text: string) {
  let isOnline = false
  try {
    await bus.publish(`user:${userId}`, { text }, { timeoutMs: 5000 })
    const { users } = await bus.occupancy({ users: [userId] }, { timeoutMs: 5000 })
    isOnline = users[userId] === 'online'
  } catch (error) {
    console.error(error)
  }
  if (!isOnline) await sendEmail(userId, text)
}
