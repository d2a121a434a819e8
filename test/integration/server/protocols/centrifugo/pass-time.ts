// Lets heartbeats fall due without a short interval, within which a client could fail to send its pong.

import { advanceClocks } from '../../../../support/clock.js'
import type { NodeClient } from '../../../../support/node-client.js'
import { until } from '../../../../support/until.js'

/**
 * Moves the clocks forward, and waits until the node has checked its push connections for pings and heartbeats that are
 * due.
 */
export const passTime = async ({ node }: NodeClient, ms: number): Promise<void> => {
  advanceClocks(ms)
  const nowMs = Math.floor(performance.now())
  await until('the push connections are checked', () => node.http.server.pushRegistry.nowMs >= nowMs)
}
