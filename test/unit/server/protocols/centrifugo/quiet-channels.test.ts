// A client whose channel has been quiet for many retention periods reconnects at another node.
import { test } from 'tap'
import { maxQuietFloors } from '../../../../../src/core/log/quiet-floors.js'
import type { CoreOptions } from '../../../../../src/core/options.js'
import type { Delivery, From, Subscribe } from '../../../../../src/core/step.js'
import { type ClientPosition, computeOffset, recover } from '../../../../../src/server/protocols/centrifugo/recovery.js'
import { ScriptedJetStreamCluster } from '../../../../scenarios/support/jetstream-cluster.js'
import { ScriptedNetwork } from '../../../../support/scripted-network.js'
import { message } from '../../../../support/single-node.js'

const retentionMs = 2000

type Read = (from: From, more?: Partial<Subscribe>) => Delivery | undefined

/** Two nodes. The client has subscribed to the channel `a` at the first, and returns at the second. */
interface Cluster {
  /** Publishes a batch through the first or the second node, and returns the id of its first message. */
  publish(channels: readonly string[], node?: 0 | 1): string
  pass(ms: number): void
  readonly read: Read
  /** Starts a third node. */
  join(): Read
}

const backends = {
  mesh: (options: Partial<CoreOptions>): Cluster => {
    const network = new ScriptedNetwork()
    const nodes = network.start(['a', 'b'], options)
    const readAt =
      (node: (typeof nodes)[number] | undefined): Read =>
      (from, more) =>
        node?.deliveries.get(node.poll(from, ['a'], { waitMs: 0, ...more }))
    return {
      publish: (channels, index = 0) => {
        const node = nodes[index]
        const publisher = node?.publish(channels.map((channel) => message(channel, 1))) ?? {}
        network.until(() => node?.outcomes.has(publisher) === true)
        network.pass(10)
        const outcome = node?.outcomes.get(publisher)
        return outcome?.ok ? `${outcome.ids[0]}` : 'refused'
      },
      pass: (ms) => network.pass(ms),
      read: readAt(nodes[1]),
      join: () => {
        const joined = network.add('c', { ...options, founder: false })
        for (const node of nodes) network.link(joined, node)
        network.until(() => joined.engine.ready)
        return readAt(joined)
      },
    }
  },
  JetStream: (options: Partial<CoreOptions>): Cluster => {
    const cluster = new ScriptedJetStreamCluster()
    const nodes = [cluster.start('a', options), cluster.start('b', options)] as const
    const readAt =
      (node: (typeof nodes)[number]): Read =>
      (from, more) =>
        node.readPage(from, ['a'], { waitMs: 0, ...more })
    return {
      publish: (channels, index = 0) => {
        const publisher = nodes[index].publish(channels.map((channel) => message(channel, 1)))
        cluster.pass(100)
        const outcome = nodes[index].outcomes.get(publisher)
        return outcome?.ok ? `${outcome.ids[0]}` : 'refused'
      },
      pass: (ms) => {
        cluster.pass(ms)
        // NATS deletes a message after two retention periods.
        for (const stream of cluster.log.all)
          stream.purge(stream.messages.findLast(({ wall }) => wall < cluster.now.wall - 2 * retentionMs)?.seq ?? 0)
      },
      read: readAt(nodes[1]),
      join: () => {
        const joined = cluster.start('c', options)
        cluster.pass(600)
        return readAt(joined)
      },
    }
  },
}

/** Returns the ids that a client at this position recovers, or undefined for `recovered: false`. */
const recoverAt = (read: Read, position: ClientPosition): string[] | undefined => {
  const reads = recover(position, { maxRecoveryMessages: 100, maxRecoveryBytes: 10_000 })
  let step = reads.next()
  while (!step.done) step = reads.next(read(step.value.from, { showsEvicted: true }))
  if (step.value && read({ cursor: step.value.cursor })?.gap) throw new Error('the subscription would end with a gap')
  return step.value?.messages.map(({ id }) => id)
}

for (const [backend, start] of Object.entries(backends))
  for (const hasMessage of [false, true]) {
    const title = `${backend}, ${hasMessage ? 'after a message' : 'with offset 0'}`
    const setUp = (options: Partial<CoreOptions> = {}) => {
      const cluster = start({ retentionMs, ...options })
      /** Lets ten retention periods pass, with a message on these channels in each. */
      const idle = (channels: readonly string[]): void => {
        for (let i = 0; i < 10; i++) {
          if (channels.length > 0) cluster.publish(channels, i % 2 === 0 ? 0 : 1)
          cluster.pass(retentionMs)
        }
      }
      cluster.publish(['a'], 1)
      cluster.publish(['a'], 0)
      idle([])
      const epoch = cluster.publish(['before'])
      const offset = hasMessage ? computeOffset(cluster.publish(['a'], 1)) : 0
      return { cluster, idle, position: { epoch, offset } }
    }

    for (const hasTraffic of [false, true])
      test(`${title}, ${hasTraffic ? 'with' : 'without'} other traffic: only a loss fails the recovery`, (t) => {
        const { cluster, idle, position } = setUp()
        const others = (...names: string[]) => (hasTraffic ? names : [])
        idle(others('b', 'c'))
        idle(others('d'))
        t.strictSame(recoverAt(cluster.read, position), [])
        const missed = cluster.publish(['a'])
        t.strictSame(recoverAt(cluster.read, position), [missed])
        for (let i = 0; i < 2; i++) {
          idle(others(`e${i}`))
          t.equal(recoverAt(cluster.read, position), undefined)
        }
        t.equal(recoverAt(cluster.join(), position), undefined, 'nor at a node that has never had the message')
        t.end()
      })

    test(`${title}: a node that has started since fails the recovery once`, (t) => {
      const { cluster, idle, position } = setUp()
      cluster.publish(['b'])
      idle([])
      const read = cluster.join()
      t.equal(recoverAt(read, position), undefined)
      t.strictSame(recoverAt(read, { epoch: `${read('now')?.cursor}`, offset: 0 }), [])
      t.end()
    })

    test(`${title}: a loss is reported after too many other channels to remember it`, (t) => {
      const { cluster, idle, position } = setUp()
      cluster.publish(['a'])
      idle([])
      for (let from = 0; from < maxQuietFloors; from += 512)
        cluster.publish(Array.from({ length: 512 }, (_, i) => `other:${from + i}`))
      idle([])
      t.equal(recoverAt(cluster.read, position), undefined)
      t.end()
    })
  }
