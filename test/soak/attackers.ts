// The attackers run in a process of their own, so their load does not count as the node's.
import { constants, setPriority } from 'node:os'
import { type Assault, abandon, assail, type Counts, type Target } from './assault.js'
import { yieldAll } from './cores.js'
import { attackLimit, type LimitAttack, type SecureTarget } from './limit-attacks.js'

export type Order =
  | { readonly type: 'begin'; readonly target: Target; readonly polls: number; readonly isFloodOnly: boolean }
  | { readonly type: 'limit'; readonly name: LimitAttack; readonly target: SecureTarget }
  /** Asks for the counters. No more polls are abandoned, which leaves the node more time for the other attacks. */
  | { readonly type: 'report' }
  | { readonly type: 'stop' }

/** Their counters, printed at the end. */
export type AttackCounts = Readonly<Record<string, number>>

// Real attackers have machines of their own. Here they get only CPU time that nothing else needs.
// Otherwise the test would measure the scheduler.
if (process.argv.includes('yield')) {
  setPriority(constants.priority.PRIORITY_LOW)
  yieldAll()
}

const counts: Counts = new Map()
let assault: Assault | undefined
let isOver = false

const begin = async ({ target, polls, isFloodOnly }: Extract<Order, { type: 'begin' }>): Promise<void> => {
  isOver = false
  counts.clear()
  assault = assail(target, counts, isFloodOnly)
  while (!isOver) await abandon(target, polls, counts)
}

let abandoning: Promise<void> = Promise.resolve()

const obey = async (order: Order): Promise<void> => {
  if (order.type === 'begin') {
    abandoning = begin(order)
    return
  }
  if (order.type === 'limit') {
    assault = attackLimit(order.name, order.target)
    return
  }
  isOver = true
  if (order.type === 'stop') assault?.stop()
  await abandoning
  process.send?.(Object.fromEntries(counts) satisfies AttackCounts)
}

process.on('message', (order: Order) => void obey(order))
process.on('disconnect', () => process.exit(0))
