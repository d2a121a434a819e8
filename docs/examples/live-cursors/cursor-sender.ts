// Publishes the newest position of a pointer ten times a second, without React.
import type { Bus, CarillonError } from 'carillon/client'

export type Position = { x: number; y: number }

const intervalMs = 100

/** Returns a function that you can call for every movement of the pointer. */
export function createCursorSender(bus: Bus, channel: string) {
  let unsent: Position | undefined
  let isSending = false
  let isForbidden = false

  // A user who may not publish stops for good. Any other failure loses only one position.
  function onError(error: CarillonError) {
    if (error.code !== 'forbidden') return
    isForbidden = true
    console.error(error)
  }

  async function sendAll() {
    isSending = true
    while (unsent && !isForbidden) {
      const position = unsent
      unsent = undefined
      const interval = new Promise((resolve) => setTimeout(resolve, intervalMs))
      await bus.publish(channel, position, { ephemeral: true, ttlMs: 1000, timeoutMs: 1000, onError })
      await interval
    }
    isSending = false
  }

  return (position: Position) => {
    unsent = position
    if (!isSending) void sendAll()
  }
}
