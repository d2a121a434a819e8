// Chooses the ephemeral messages that are dropped from a delivery that is too large.
import type { Arrival } from './arrival.js'
import { ephemeralLimits, sizeOfEphemeral } from './limits.js'

/** Deletes messages from a delivery until it fits into `maxDeliveryBytes`. Returns the size of the rest. */
export const trimDelivery = (delivery: Map<Arrival, unknown>): number => {
  let bytes = 0
  for (const { message } of delivery.keys()) bytes += sizeOfEphemeral(message)
  if (bytes <= ephemeralLimits.maxDeliveryBytes) return bytes

  for (const arrival of sortForDropping([...delivery.keys()])) {
    delivery.delete(arrival)
    bytes -= sizeOfEphemeral(arrival.message)
    if (bytes <= ephemeralLimits.maxDeliveryBytes) break
  }
  return bytes
}

/** Returns first the messages that a later one of their sender and channel replaces, and then the others by age. */
const sortForDropping = (arrivals: readonly Arrival[]): Arrival[] => {
  const replaced: Arrival[] = []
  const latest = new Map<string, Arrival>()
  for (const arrival of arrivals) {
    const { producer, channel } = arrival.message
    const key = `${producer}\0${channel}`
    const previous = latest.get(key)
    if (previous) replaced.push(previous)
    latest.delete(key)
    latest.set(key, arrival)
  }
  const oldestFirst = [...latest.values()].sort((a, b) => a.acceptedMs - b.acceptedMs)
  return [...replaced, ...oldestFirst]
}
