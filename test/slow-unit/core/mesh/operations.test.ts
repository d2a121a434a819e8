// Ordinary operations lose nothing, so they must give no subscriber a gap, and no node may log a loss.
import { test } from 'tap'
import { read, tipOf } from '../../../scenarios/views.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

/** A cluster in which every ready node publishes. Only the node `a` starts without `--join`. */
class BusyCluster {
  readonly net = new ScriptedNetwork()
  quorum = 2

  /** Raises the minimum for five nodes, and starts two. */
  grow(): void {
    this.quorum = 3
    for (const node of this.running) this.net.step(node, { type: 'minimum', minimum: this.quorum })
    this.start('de')
  }

  get running(): ScriptedNode[] {
    return this.net.nodes.filter(({ up }) => up)
  }

  pass(ms: number): void {
    for (const end = this.net.ms + ms; this.net.ms < end; this.net.pass(50))
      for (const node of this.running) if (node.engine.ready) node.publish(message('a', 0))
  }

  /** Starts nodes `apartMs` after each other, and waits until all running nodes form one view. */
  start(names: string, apartMs = 0): void {
    for (const name of names) {
      const node = this.net.add(name, { quorum: this.quorum, founder: name === 'a' })
      for (const other of this.running) this.net.link(node, other)
      this.pass(apartMs)
    }
    const { length } = this.running
    for (let i = 0; this.running.some(({ engine, view }) => !engine.ready || view.length !== length); i++) {
      if (i === 200) throw new Error('the nodes form no view')
      this.pass(100)
    }
  }

  /** Stops each running node in turn, and starts it again. */
  roll(isClean: boolean): void {
    for (const node of this.running) {
      if (isClean) this.net.step(node, { type: 'leave' })
      this.pass(200)
      this.net.kill(node)
      this.start(node.name)
    }
  }

  split(): void {
    const [first, ...others] = this.running as [ScriptedNode, ...ScriptedNode[]]
    for (const other of others) this.net.cut(first, other)
    this.pass(5000)
    for (const other of others) this.net.heal(first, other)
    this.start('')
  }
}

const operations: readonly [title: string, names: string, operate: (cluster: BusyCluster) => void][] = [
  ['a joint start of two new nodes', 'abc', (cluster) => cluster.grow()],
  ['a rolling restart of two nodes', 'ab', (cluster) => cluster.roll(true)],
  ['a rolling restart of three nodes', 'abc', (cluster) => cluster.roll(true)],
  ['killing each node in turn', 'abc', (cluster) => cluster.roll(false)],
  ['a partition of nodes that all have --join', 'bcd', (cluster) => cluster.split()],
]

for (const [title, names, operate] of operations)
  test(`${title} causes no gap`, (t) => {
    const cluster = new BusyCluster()
    cluster.start(names, 700)
    const cursors = cluster.running.map(tipOf)
    operate(cluster)
    cluster.pass(500)
    const gaps = cluster.running.flatMap((node) => cursors.flatMap((cursor) => read(node, cursor).gap ?? []))
    const losses = cluster.net.nodes.flatMap(({ reports }) => reports.filter(({ event }) => event === 'memory_lost'))
    t.strictSame({ gaps, losses }, { gaps: [], losses: [] })
    t.end()
  })
