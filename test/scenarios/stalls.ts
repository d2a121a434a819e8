// Scenarios of a member that keeps pausing (rule R13 of src/core/mesh/README.md).
import { stallLimits } from '../../src/core/mesh/stalls.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const publishEveryMs = 100

/** Three members. The second one publishes all the time, and counts its stalls. */
class BusyCluster {
  readonly net = new ScriptedNetwork()
  readonly nodes = this.net.start(['a', 'b', 'c'], { quorum: 2 }) as Three
  /** How often a publish has begun to wait for over a second. */
  stalls = 0
  #waiting: { readonly key: object; readonly sinceMs: number }[] = []
  #isStalled = false

  get views(): string {
    return this.nodes.map(({ status }) => status.view.id).join()
  }

  pass(ms: number): void {
    const { net } = this
    const [, node] = this.nodes
    for (const endMs = net.ms + ms; net.ms < endMs; net.pass(publishEveryMs)) {
      if (!node.isPaused) this.#waiting.push({ key: node.publish(message('a', 0)), sinceMs: net.ms })
      this.#waiting = this.#waiting.filter(({ key }) => !node.outcomes.has(key))
      const isStalled = this.#waiting.some(({ sinceMs }) => sinceMs <= net.ms - 1000)
      if (isStalled && !this.#isStalled) this.stalls++
      this.#isStalled = isStalled
    }
  }

  /** Pauses these nodes for two seconds, and lets them run for one. */
  pause(...nodes: ScriptedNode[]): void {
    for (const node of nodes) node.isPaused = true
    this.pass(2000)
    for (const node of nodes) node.isPaused = false
    this.pass(1000)
  }
}

export const pausingMemberIsLeftOut = scenario(
  'a member that keeps pausing stalls the others twice, and returns when it has kept up',
  () => {
    // The oldest member would normally propose the views.
    for (const index of [0, 2]) {
      const cluster = new BusyCluster()
      const [paused, other] = [cluster.nodes[index], cluster.nodes[1]] as [ScriptedNode, ScriptedNode]
      for (let i = 0; i < 15; i++) cluster.pause(paused)
      if (cluster.stalls !== 2) return `${paused.name} has caused ${cluster.stalls} stalls`
      if (!paused.status.unready?.includes('keeps pausing')) return `${paused.name} says: ${paused.status.unready}`
      const states = paused.status.members.map(({ state }) => state).join()
      if (states !== 'alive,alive,alive') return `${paused.name} lists the members as ${states}`
      const logged = other.reports.filter(({ event }) => event === 'member_stalled').length
      if (logged !== 1) return `the exclusion is logged ${logged} times`
      cluster.pass(stallLimits.probationMs - 3000)
      if (other.view === 'abc') return `${paused.name} returns too early`
      cluster.pass(5000)
      if (!paused.engine.ready) return `${paused.name} does not return: ${paused.status.unready}`
    }
    return undefined
  },
)

export const flakyLinksAreLeftOut = scenario('a member whose network keeps failing is left out, too', () => {
  const cluster = new BusyCluster()
  const [, b, c] = cluster.nodes
  for (let i = 0; i < 6; i++) {
    cluster.net.lose = (from, to) => from === c || to === c
    cluster.pass(2000)
    cluster.net.lose = () => false
    cluster.pass(1000)
  }
  return cluster.stalls === 2 && b.view === 'ab' ? undefined : `${cluster.stalls} stalls, and the view is ${b.view}`
})

export const rarePausesExcludeNobody = scenario('a member that pauses once a minute stays', () => {
  const cluster = new BusyCluster()
  const { views } = cluster
  cluster.pause(cluster.nodes[2])
  cluster.pass(stallLimits.windowMs)
  cluster.pause(cluster.nodes[2])
  return cluster.views === views ? undefined : 'the view has changed'
})

export const harmlessPausesExcludeNobody = scenario('a member whose pauses stall no publish stays', () => {
  const net = new ScriptedNetwork()
  const [a, , c] = net.start(['a', 'b', 'c'], { quorum: 2 }) as Three
  for (const isPaused of [true, false, true, false]) {
    c.isPaused = isPaused
    net.pass(2000)
  }
  return a.view === 'abc' ? undefined : `the view is ${a.view}`
})

export const pausingMemberIsNeeded = scenario('a member that keeps pausing returns if the others need it', () => {
  const cluster = new BusyCluster()
  const [a, b, c] = cluster.nodes
  for (let i = 0; i < 3; i++) cluster.pause(c)
  if (b.view.includes('c')) return `the view is ${b.view}`
  cluster.net.kill(a)
  cluster.pass(2000)
  return b.engine.ready && b.view === 'bc' ? undefined : `b is ${b.state} in the view ${b.view}`
})

export const pausingNodesKeepEachOther = scenario('nodes that all keep pausing do not exclude each other', () => {
  const cluster = new BusyCluster()
  const { nodes, views } = cluster
  for (let round = 0; round < 3; round++) for (const node of nodes) cluster.pause(node)
  for (let round = 0; round < 3; round++) cluster.pause(...nodes)
  return cluster.views === views ? undefined : 'the view has changed'
})

export const flakyNodesKeepTheirQuorum = scenario('two members with failing networks do not both leave', () => {
  const cluster = new BusyCluster()
  const [a, b, c] = cluster.nodes
  for (const flaky of [[a], [c], [a, c]]) {
    cluster.net.lose = (from, to) => flaky.includes(from) || flaky.includes(to)
    // A node that is cut off blames the others, too, if it waits for them.
    for (const node of flaky) node.publish(message('a', 0))
    cluster.pass(2000)
    cluster.net.lose = () => false
    cluster.pass(1000)
  }
  cluster.pass(3000)
  return b.engine.ready ? undefined : `b does not serve: ${b.status.unready}`
})
