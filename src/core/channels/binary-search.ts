// A binary search over any indexed collection. Ring buffers, dedup records and the name index use it.

/**
 * Returns the first index for which `isBelow` is false, or `length` if there is none. `isBelow` must also be false for
 * all later indexes.
 */
export const binarySearch = (length: number, isBelow: (index: number) => boolean): number => {
  let low = 0
  let high = length
  while (low < high) {
    const middle = (low + high) >> 1
    if (isBelow(middle)) low = middle + 1
    else high = middle
  }
  return low
}
