// Scenarios of presence rooms: who stays, who leaves, and which state a member has.

import { joinPresenceName, leaseTenantOf } from '../../src/core/channels/names.js'
import { toMessage } from '../../src/core/channels/revocations.js'
import type { Owned } from '../../src/core/log/record.js'
import type { Membership, Subscriber } from '../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, SingleNode } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

export const room = 'presence:room'

export const membership = (id: string, channel = room): Membership => ({ channel, id, entry: JSON.stringify({ id }) })

/** Opens a push connection for this member. */
export const enter = (node: SingleNode, id: string, channel = room): Subscriber =>
  node.poll('now', [channel], { isPush: true, memberships: [membership(id, channel)] }).subscriber

export const listOf = (
  node: SingleNode,
  channel = room,
): { count: number; members?: { id: string; state?: object }[]; joined?: string[] } | undefined => {
  const tail = node.poll({ last: 1 }, [channel], { waitMs: 0 }).delivery?.messages[0]?.tail
  return tail === undefined ? undefined : JSON.parse(`{${tail}`)
}

export const record = (channel: string, tail: string): Owned => ({
  tenant: leaseTenantOf('main'),
  channel,
  head: '',
  tail,
  ttlMs: 120_000,
})

export const stateOf = (id: string, state: object, channel = room): Owned =>
  record(joinPresenceName(channel, id, '', 'update'), JSON.stringify(state))

export const leaveOf = (id: string, presenceSession: string, channel = room): Owned =>
  record(joinPresenceName(channel, id, presenceSession, 'left'), 'left')

/** Opens a push connection for Ann in this presence session. */
export const openTab = (node: SingleNode, presenceSession: string): Subscriber =>
  node.poll('now', [room], { isPush: true, memberships: [{ ...membership('ann'), presenceSession }] }).subscriber

/** Returns the lowest count of members during this time. */
export const leastDuring = (node: SingleNode, ms: number): number => {
  let least = Number.POSITIVE_INFINITY
  for (let passed = 0; passed < ms; passed += 250) {
    node.effects = []
    node.pass(250)
    least = Math.min(least, listOf(node)?.count ?? 0)
  }
  return least
}

/** Returns a node on which Ann has been present for a while. */
export const withAnn = (options: ConstructorParameters<typeof SingleNode>[0] = {}): [SingleNode, Subscriber] => {
  const node = new SingleNode(options)
  const tab = enter(node, 'ann')
  node.pass(12_000)
  return [node, tab]
}

const stays = (node: SingleNode, ms: number): string | undefined =>
  leastDuring(node, ms) === 1 ? undefined : 'Ann leaves'

export const connectionStaysOpen = scenario('a member stays in the room while its connection is open', () =>
  stays(withAnn()[0], 120_000),
)

export const tabReloads = scenario('a member stays in the room during a reload', () => {
  const [node, subscriber] = withAnn()
  node.step({ type: 'cancel', subscriber })
  const left = stays(node, 8000)
  enter(node, 'ann')
  return left ?? stays(node, 20_000)
})

export const tabCloses = scenario('a member leaves the room after its connection has closed', () => {
  const [node, subscriber] = withAnn()
  node.step({ type: 'cancel', subscriber })
  node.pass(12_000)
  return listOf(node)?.count === 0 ? undefined : 'Ann is listed although she is not present'
})

export const roomIsQuiet = scenario('the member list of a quiet room does not expire', () => {
  const [node] = withAnn({ retentionMs: 60_000 })
  return (
    stays(node, 150_000) ??
    (listOf(node)?.joined?.length === 0 ? undefined : 'the list has expired, and Ann joins again')
  )
})

export const otherMessagesPass = scenario('the messages of other tenants evict no lease', () => {
  const [node] = withAnn({ retentionBytes: 5000 })
  // Each of these tenants holds less than the leases do, so that the leases would be the first to be evicted.
  for (let i = 0; i < 50; i++) node.publish(message('a', 0, { tenant: `d${i}` }))
  return stays(node, 3000)
})

/** The polling client returns soon after the node has resumed. */
export const presenceLeaderIsPaused = scenario(
  'a long pause of the presence leader removes no member that returns soon after it',
  () => {
    const node = new SingleNode()
    const poll = () => node.poll('now', [room], { waitMs: 0, memberships: [membership('ann')] })
    poll()
    node.pass(12_000)
    node.ms += 70_000
    const left = stays(node, 5000)
    poll()
    return left ?? stays(node, 20_000)
  },
)

/** The node is paused for 1.7 s in every 9 s, at any phase. */
export const pausesInARow = scenario(
  'repeated short pauses of the node do not keep a departed member in the room',
  () => {
    for (let phaseMs = 0; phaseMs < 9000; phaseMs += 500) {
      const [node, subscriber] = withAnn()
      const closedMs = node.ms + 9000 + phaseMs
      for (let ms = 0; node.ms < closedMs + 15_500; ms += 100) {
        if (ms % 7300 === 0) node.ms += 1700
        if (node.ms >= closedMs && subscriber.subscription) node.step({ type: 'cancel', subscriber })
        node.pass(100)
      }
      node.pass(1700)
      if (listOf(node)?.count !== 0) return `Ann is listed after leaving, at the phase ${phaseMs}`
    }
    return undefined
  },
)

/** A poll has waited in its socket, and its client has given up long ago. */
export const pollWaitsThroughPause = scenario("a poll that has waited through a node's pause adds no member", () => {
  const node = new SingleNode()
  node.pass(12_000)
  node.ms += 30_000
  node.pass(1)
  node.poll('now', [room], { waitMs: 0, memberships: [membership('ann')] })
  if (node.publish(stateOf('ann', {}))?.ok) return 'an old update is accepted'
  node.pass(5000)
  return listOf(node) && 'Ann is listed although she is not present'
})

/** A proxy keeps the connection open, so the node would keep renewing the lease. */
export const leaveBehindProxy = scenario(
  'a member that has left stays away, although a proxy keeps its connection open',
  () => {
    const node = new SingleNode()
    openTab(node, 'first')
    node.pass(12_000)
    node.publish(leaveOf('ann', 'first'))
    for (const ms of [2000, 60_000, 60_000, 5000, 60_000]) {
      node.pass(ms)
      if (listOf(node)?.count !== 0) return 'Ann is listed although she is not present'
    }
    return undefined
  },
)

export const leaveIsDelayed = scenario(
  'a late leave of a closed tab does not remove a member that has another tab',
  () => {
    const node = new SingleNode()
    const [first, second] = [openTab(node, 'first'), openTab(node, 'second')]
    node.pass(12_000)
    for (const subscriber of [first, second]) node.step({ type: 'cancel', subscriber })
    node.publish(leaveOf('ann', 'first'))
    const leftInGrace = stays(node, 8000)
    openTab(node, 'third')
    node.pass(1000)
    node.publish([leaveOf('ann', 'first'), leaveOf('ann', 'second')])
    return leftInGrace ?? stays(node, 20_000)
  },
)

/** The second tab has connected at another node, whose lease comes a moment after the leave of the first. */
export const leaveOvertakesJoin = scenario('a leave that overtakes the lease of a second tab removes no member', () => {
  for (let phaseMs = 0; phaseMs < 250; phaseMs += 50) {
    const node = new SingleNode()
    openTab(node, 'first')
    node.pass(12_000 + phaseMs)
    node.publish(leaveOf('ann', 'first'))
    node.pass(300)
    node.publish(record(joinPresenceName(room, 'ann', 'second', 'lease'), '{"id":"ann"}'))
    if (stays(node, 3000)) return 'Ann leaves'
  }
  return undefined
})

const shows = (node: SingleNode, state: object | undefined): string | undefined => {
  const shown = JSON.stringify(listOf(node)?.members, ['id', 'state', 'n'])
  return shown === JSON.stringify([{ id: 'ann', state }]) ? undefined : `the list is ${shown}`
}

/** The update comes before the first lease, and its tab leaves before the other one. */
export const stateLasts = scenario('a member keeps its state as long as one of its tabs is open', () => {
  const node = new SingleNode({ retentionMs: 60_000 })
  node.pass(12_000)
  node.publish(stateOf('ann', { n: 1 }))
  node.pass(3000)
  openTab(node, 'first')
  openTab(node, 'second')
  node.pass(2000)
  node.publish(leaveOf('ann', 'first'))
  node.pass(900_000)
  const lost = shows(node, { n: 1 })
  node.publish(stateOf('ann', { n: 2 }))
  node.pass(2000)
  return lost ?? shows(node, { n: 2 })
})

export const stateEndsWithMember = scenario('a member that returns after leaving has no state', () => {
  const node = new SingleNode()
  openTab(node, 'first')
  node.pass(12_000)
  node.publish(stateOf('ann', { n: 1 }))
  node.pass(1500)
  node.publish(leaveOf('ann', 'first'))
  node.pass(2000)
  openTab(node, 'second')
  node.pass(2000)
  return shows(node, undefined)
})

/** The presence leader has copied the first state while the second update was in flight. */
export const copyCrossesUpdate = scenario(
  "the presence leader's copy of a state does not replace a newer update",
  () => {
    const [node] = withAnn()
    node.publish(stateOf('ann', { n: 2 }))
    node.publish(record(joinPresenceName(room, 'ann', '', 'copy'), '1 {"n":1}'))
    node.pass(2000)
    return shows(node, { n: 2 })
  },
)

/** The update has expired, so only the presence leader's copy holds the state when a tab repeats an older one. */
export const repeatIsOutdated = scenario('a repeated older state does not replace the current one', () => {
  const [node] = withAnn()
  node.publish(stateOf('ann', { n: 2 }))
  node.pass(200_000)
  const repeat = (version: number) => {
    node.publish(record(joinPresenceName(room, 'ann', '', 'copy'), `${version} {"n":1}`))
    node.pass(2000)
  }
  repeat(1)
  const replaced = shows(node, { n: 2 })
  // A version from the future must not win a second time.
  repeat(Number.MAX_SAFE_INTEGER)
  node.publish(stateOf('ann', { n: 3 }))
  repeat(1)
  return replaced ?? shows(node, { n: 3 })
})

/**
 * Returns a cluster in which Ann has been present at node c for a while, and a check that node a has always listed her.
 */
const clusterWithAnn = () => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const enterAt = (node: ScriptedNode) => node.poll('now', [room], { isPush: true, memberships: [membership('ann')] })
  const subscriber = enterAt(c)
  net.pass(12_000)
  let hasLeft = false
  const watch = (ms: number): string | undefined => {
    for (const endMs = net.ms + ms; net.ms < endMs; net.pass(50))
      hasLeft ||= a.deliveries.get(a.poll('now', [room]))?.messages[0]?.tail.includes('"count":0') === true
    return hasLeft ? 'Ann leaves' : undefined
  }
  return { net, a, b, c, subscriber, enterAt, watch }
}

export const nodeStops = scenario('a member stays in the room while its node drains and it reconnects', () => {
  const { net, a, c, subscriber, enterAt, watch } = clusterWithAnn()
  net.step(c, { type: 'drain' })
  net.step(c, { type: 'cancel', subscriber })
  watch(39_000)
  enterAt(a)
  return watch(30_000)
})

/** The new lease waits for a member that has gone silent. */
export const reloadDuringFailure = scenario('a member stays in the room if it reloads while a node fails', () => {
  const { net, b, c, subscriber, enterAt, watch } = clusterWithAnn()
  net.step(c, { type: 'cancel', subscriber })
  watch(7900)
  net.suspend(b)
  enterAt(c)
  return watch(20_000)
})

/** Ann is moving from c to b. The presence leader fails just after her removal is committed. */
export const removalWithoutLeader = scenario('a removed member leaves although there is no presence leader', () => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c']).sort((x, y) => (x.id < y.id ? -1 : 1))
  const [a, b, c] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
  const isListed = () => b.deliveries.get(b.poll({ last: 1 }, [room]))?.messages[0]?.tail.includes('"count":1')
  const memberships = [membership('ann')]
  c.poll('now', [room], { memberships })
  net.until(() => isListed() === true)
  net.pass(1000)
  net.step(b, { type: 'cancel', subscriber: b.poll('now', [room], { isPush: true, memberships }) })
  net.pass(1000)
  const limits = { lifetimeMs: 600_000, leewayMs: 10_000 }
  const removal = b.engine.revocations.create({ tenant: 'main', user: 'ann', target: room }, b.now.wall, limits)
  const publisher = b.publish(toMessage(removal))
  net.until(() => b.outcomes.has(publisher))
  net.suspend(a)
  net.pass(6000)
  return isListed() ? 'Ann is still listed' : undefined
})

/** Removes Ann between two polls, so that no node serves her. b is the next presence leader after a. */
const removeBetweenPolls = () => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c']).sort((x, y) => (x.id < y.id ? -1 : 1))
  const [a, b, c] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
  const isListed = () => b.deliveries.get(b.poll({ last: 1 }, [room]))?.messages[0]?.tail.includes('"count":1')
  const pollAsAnn = () => c.poll('now', [room], { memberships: [membership('ann')] })
  pollAsAnn()
  net.until(() => isListed() === true)
  net.pass(1000)
  const limits = { lifetimeMs: 600_000, leewayMs: 10_000 }
  const removal = b.engine.revocations.create({ tenant: 'main', user: 'ann', target: room }, b.now.wall, limits)
  const publisher = b.publish(toMessage(removal))
  net.until(() => b.outcomes.has(publisher))
  return { net, a, isListed, pollAsAnn }
}

export const removalOutlivesLeader = scenario(
  'a member that is removed between two polls leaves although the presence leader fails',
  () => {
    const { net, a, isListed } = removeBetweenPolls()
    net.suspend(a)
    net.pass(6000)
    return isListed() ? 'Ann is still listed' : undefined
  },
)

export const returnOutlivesLeader = scenario('a new presence leader keeps a removed member that has returned', () => {
  const { net, a, isListed, pollAsAnn } = removeBetweenPolls()
  net.until(() => !isListed())
  pollAsAnn()
  net.until(() => isListed() === true)
  net.pass(1000)
  net.kill(a)
  net.pass(6000)
  return isListed() ? undefined : 'Ann is no longer listed'
})

/** The list is published again, because the view change may have dropped the latest one. */
export const viewChanges = scenario('the member list is published again after a view change', () => {
  const { net, a, b } = clusterWithAnn()
  const newest = () => a.deliveries.get(a.poll('now', [room]))?.messages[0]?.tail
  net.suspend(b)
  net.pass(8000)
  return newest()?.endsWith('"joined":[],"left":[]}') ? undefined : `the list is not repeated: ${newest()}`
})
