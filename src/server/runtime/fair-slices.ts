// Divides work that the node does for many subscribers together, such as sending pings, into tasks for the work queue.
//
// The node's own work goes ahead of all requests. A user with thousands of connections could therefore take most of the
// CPU time by asking for pings. So only a small part of each user's items counts as the node's own work, and the rest
// is paid for from that user's share of the queue.

/** How many items of one principal count as the node's own work. */
export const maxFreeItems = 100

/** How many items one task of `visitInSlices` visits. */
export const itemsPerVisit = 512

export interface Slice<Item> {
  /** Who is charged for these items. Undefined if they are the node's own work. */
  readonly principal: string | undefined
  readonly items: readonly Item[]
}

/**
 * Divides the items into slices of at most `size`. An item without a principal is always the node's own work. Calls
 * that share `counts`, the number of items by principal, also share the free items.
 */
export const sliceFairly = <Item>(
  items: readonly Item[],
  size: number,
  findPrincipal: (item: Item) => string | undefined,
  counts = new Map<string | undefined, number>(),
): Slice<Item>[] => {
  const byPayer = new Map<string | undefined, Item[]>()
  for (const item of items) {
    const principal = findPrincipal(item)
    const count = (counts.get(principal) ?? 0) + 1
    counts.set(principal, count)

    const payer = count > maxFreeItems ? principal : undefined
    const group = byPayer.get(payer)
    if (group) group.push(item)
    else byPayer.set(payer, [item])
  }

  const slices: Slice<Item>[] = []
  for (const [principal, group] of byPayer) {
    for (let at = 0; at < group.length; at += size) slices.push({ principal, items: group.slice(at, at + size) })
  }
  return slices
}

/** Calls `visit` for the first items immediately, and for any others in short tasks of the node's own work. */
export const visitInSlices = <Item>(
  items: Iterable<Item>,
  visit: (item: Item) => void,
  queue: { defer(work: () => void): void },
): void => {
  const all = [...items]
  const visitFrom = (at: number): void => {
    for (const item of all.slice(at, at + itemsPerVisit)) visit(item)
  }
  visitFrom(0)
  for (let at = itemsPerVisit; at < all.length; at += itemsPerVisit) queue.defer(() => visitFrom(at))
}
