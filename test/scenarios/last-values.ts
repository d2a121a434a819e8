// One scenario for each rule of last values in src/core/retention/README.md. The mutants of those rules must fail them.

import type { From } from '../../src/core/step.js'
import { message, textsOf } from '../support/single-node.js'
import { LastValueCluster } from './support/last-value-cluster.js'
import { scenario } from './support/scenario.js'
import { cutOffObserver } from './views.js'

const expect = (got: string, wanted: string): string | undefined =>
  got === wanted ? undefined : `the subscriber read "${got}", and should have read "${wanted}"`

const deletion = (channel: string) => message(channel, 'deleted', { ttlMs: 1 })

export const valuesOutliveTheirOrigin = scenario('last values remain readable after their origin is forgotten', () => {
  const cluster = new LastValueCluster('ab', { maxPeerBatchBytes: 1 })
  const numbers = Array.from({ length: 100 }, (_, n) => n)
  cluster.net.observe('o', [cluster.node('b')])
  cluster.publish('a', ...numbers.map((n) => message(`v:${n}`, n)))
  cluster.forget('o', cluster.restart('a', 'b'))
  return expect(cluster.read('a'), numbers.join(' ')) ?? expect(cluster.read('o', { last: 1 }, 7), numbers.join(' '))
})

export const copyIsNotRedelivered = scenario(
  'a copied value is not delivered again to a subscriber that has passed it',
  () => {
    const cluster = new LastValueCluster('ab')
    cluster.publish('a', message('v:1', 1))
    const old = cluster.restart('a', 'b')
    const { cursor } = cluster.page('a', 'now')
    cluster.forget('a', old)
    return expect(cluster.read('a', { cursor }) + cluster.read('a', { recentMs: 9000 }), '')
  },
)

/** Both origins use the same Lamport times. The subscriber is interrupted before, between and after the copies. */
export const pagesAcrossCopies = scenario(
  'a paged read of last values returns each once, although they are copied forward in between',
  () => {
    for (const maxPatternChannels of [0, 256]) {
      const cluster = new LastValueCluster('ab', { maxPatternChannels, maxStepWork: 5 })
      const [first = '', second = ''] = cluster.node('a').id < cluster.node('b').id ? 'ab' : 'ba'
      const valuesOf = (name: string) => (name === first ? [1, 3, 5] : [2, 4, 6]).map((n) => message(`v:${n}`, n))
      // The clock of b is one millisecond behind, and b must not receive a's values before it accepts its own.
      cluster.net.delay = () => 2
      cluster.node('a').publish(valuesOf('a'))
      cluster.net.pass(1)
      cluster.publish('b', ...valuesOf('b'))
      const old = cluster.restart(second, first)
      cluster.net.pass(2000)
      const cursor = cluster.page('a', { last: 1 }).messages[2]?.id ?? ''
      cluster.forget('a', old)
      const fault = expect(`${cluster.read('a', { cursor })}, ${cluster.read('b')}`, '4 5 6, 1 2 3 4 5 6')
      if (fault) return fault
    }
    return undefined
  },
)

/** A machine is suspended until the deletion has been copied forward, or until even its tombstone has ended. */
export const suspendedNodeHasDeletedValue = scenario(
  'a machine that resumes from suspension does not bring a deleted value back',
  () => {
    for (const age of ['30d', '15s']) {
      const cluster = new LastValueCluster('abcde', {
        deadNodeTimeoutMs: 5000,
        channelRetention: [`v:*=newest:${age}`],
      })
      const { net } = cluster
      cluster.publish('c', message('v:1', 'old'))
      net.suspend(cluster.node('c'))
      cluster.publish('a', deletion('v:1'))
      cluster.forget('b', cluster.restart('a', 'b'))
      net.pass(5000)
      net.resume(cluster.node('c'))
      net.until(() => net.nodes.every(({ view, state }) => view === 'abcde' && state === 'ready'))
      const fault = expect(cluster.read('a') + cluster.read('c'), '')
      if (fault) return fault
    }
    return undefined
  },
)

export const nodeWithoutRule = scenario(
  'a node without the retention rule agrees with the others on last values',
  () => {
    const cluster = new LastValueCluster('ab')
    cluster.restart('b', 'a', { channelRetention: [] })
    const { cursor } = cluster.page('b', 'now')
    cluster.publish('b', message('v:1', 'plain'), message('v:1', 'plain'))
    cluster.publish('a', message('v:1', 1), message('v:2', 'old'))
    cluster.net.pass(10)
    cluster.publish('b', message('v:2', 2))
    const followed = cluster.read('b', { cursor })
    cluster.forget('b', cluster.restart('a', 'b'))
    return expect(`${followed}, ${cluster.read('a')}, ${cluster.read('b')}`, '1 2, 1 2, 1 2')
  },
)

export const deletionIsMissed = scenario('a subscriber that has missed a deletion gets a gap', () => {
  const cluster = new LastValueCluster('a')
  cluster.publish('a', message('v:1', 1))
  const { cursor } = cluster.page('a', 'now')
  cluster.publish('a', deletion('v:1'), message('v:2', 2))
  cluster.net.pass(5000)
  return expect(cluster.read('a', { cursor }), 'gap 2')
})

/** Reads one value at each of these nodes, and the rest at the last one. */
const wander = (cluster: LastValueCluster, names: string): string => {
  const all: unknown[] = []
  let from: From = { last: 1 }
  for (const name of names.slice(0, -1)) {
    const delivery = cluster.page(name, from, 1)
    all.push(...(delivery.gap ? ['gap'] : []), ...textsOf(delivery))
    from = { cursor: delivery.cursor }
  }
  return [...all, cluster.read(names.slice(-1), from)].join(' ')
}

/** A subscriber reads a page from an observer, then one from b, which has forgotten a since, and returns. */
export const pagesAcrossForgottenOrigin = scenario(
  'a paged read starts again with a gap after a visit to a node that has forgotten an origin',
  () => {
    const cluster = new LastValueCluster('abc', { deadNodeTimeoutMs: 5000 })
    cluster.publish('a', ...[1, 2, 3].map((n) => message(`v:${n}`, n)))
    cluster.publish('b', message('v:4', 4))
    cutOffObserver(cluster.node('b'), cluster.options)
    cluster.net.kill(cluster.node('a'))
    cluster.net.pass(15_000)
    cluster.publish('b', message('other', 0))
    cluster.forget('b', cluster.node('a'))
    return expect(wander(cluster, 'obo'), '1 2 gap 1 2 3 4')
  },
)
