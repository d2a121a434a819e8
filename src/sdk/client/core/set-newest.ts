// A map as a least-recently-used cache.

/** Sets an entry as the newest one of a map, and removes the oldest one if there are more than `max`. */
export const setNewest = <Value>(map: Map<string, Value>, key: string, value: Value, max: number): void => {
  map.delete(key)
  map.set(key, value)
  if (map.size > max) map.delete(map.keys().next().value as string)
}
