// The code that the tests in this folder check.
import type { Bus } from 'carillon/client'
import { signToken } from 'carillon/token'

/** Returns false if the user could not be told. */
export async function announceShipment(bus: Bus, userId: string, order: number) {
  try {
    await bus.publish(`user:${userId}`, { type: 'shipped', order })
    return true
  } catch {
    return false
  }
}

export function createToken(userId: string, secret: string) {
  return signToken({ sub: userId, subscribe: [`user:${userId}`] }, secret)
}
