// Scenarios of reads from rings that overflow, of TTLs and of patterns.

import { joinNames, patternName } from '../../src/core/channels/names.js'
import type { From } from '../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, SingleNode } from '../support/single-node.js'
import { expectAll, read, send } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'

/** Returns the texts up to the end of the log. A gap appears as `gap`. */
export const readAll = (node: SingleNode, start: From, channels: readonly string[], limit = 100): string => {
  const all: unknown[] = []
  for (let from = start; ;) {
    const { delivery, texts, cursor, refusal } = node.poll(from, channels, { waitMs: 0, limit })
    all.push(...(delivery?.gap ? ['gap'] : []), ...texts, ...(refusal ? [refusal] : []))
    if (!delivery?.more) return all.join(' ')
    from = { cursor }
  }
}

const expect = (got: string, wanted: string): string | undefined =>
  got === wanted ? undefined : `the subscriber read "${got}", and should have read "${wanted}"`

const tipOf = (node: SingleNode): From => ({ cursor: node.poll('now', ['x'], { waitMs: 0 }).cursor })

export const busyBesideQuiet = scenario(
  'a gap on a busy channel comes first, and loses no message of a quiet channel',
  () => {
    const node = new SingleNode({ retentionCount: 2 })
    const from = tipOf(node)
    node.publish([message('quiet', 1), message('quiet', 2), ...[3, 4, 5, 6].map((n) => message('busy', n))])
    return expect(readAll(node, from, ['quiet', 'busy'], 1), 'gap 1 2 5 6')
  },
)

export const batchOverrunsRing = scenario('a waiting subscriber gets a gap if one batch overflows the ring', () => {
  const node = new SingleNode({ retentionCount: 2 })
  const waiting = node.poll('now', ['a'])
  node.publish([1, 2, 3].map((n) => message('a', n)))
  return expect([waiting.delivery?.gap && 'gap', ...waiting.texts].join(' '), 'gap 2 3')
})

export const beginningIsEvicted = scenario(
  'a read from the earliest message gets a gap if the beginning was evicted',
  () => {
    const node = new SingleNode({ retentionCount: 2 })
    node.publish([1, 2, 3].map((n) => message('answer', n)))
    return expect(readAll(node, 'earliest', ['answer'], 1), 'gap 2 3')
  },
)

export const sharedWithBusy = scenario(
  'a message on two channels stays on the quiet one after the busy one has evicted it',
  () => {
    const node = new SingleNode({ retentionCount: 1 })
    const from = tipOf(node)
    node.publish([message(joinNames(['quiet', 'busy']), 1), message('busy', 2)])
    return expect(`${readAll(node, from, ['quiet'])}, ${readAll(node, from, ['busy'])}`, '1, gap 2')
  },
)

export const signalExpires = scenario('a message whose TTL has ended is skipped without a gap', () => {
  const node = new SingleNode()
  const from = tipOf(node)
  node.publish([message('a', 1, { ttlMs: 100 }), message('a', 2), message('a', 3, { ttlMs: 100 })])
  node.pass(1000)
  return expect(`${readAll(node, from, ['a'])}, ${readAll(node, { last: 1 }, ['a'])}`, '2, 2')
})

export const stateIsReplaced = scenario('a replaced value causes no gap, but an expired one does', () => {
  const node = new SingleNode({ channelRetention: ['state:*=newest'], retentionMs: 10_000 })
  const from = tipOf(node)
  node.publish([1, 2].map((n) => message('state:a', n)))
  const replaced = readAll(node, from, ['state:a'])
  node.pass(11_000)
  return expect(`${replaced}, ${readAll(node, from, [patternName('state:*')])}`, '2, gap')
})

export const searchStops = scenario(
  'a pattern search that runs out of work responds with a cursor, and skips no message',
  () => {
    const node = new SingleNode({ maxPatternChannels: 0, maxStepWork: 6 })
    node.publish(message('a0', 0))
    const from = tipOf(node)
    node.publish([1, 2, 3].map((n) => message('other', n)).concat(message('a1', 4)))
    const { delivery, cursor } = node.poll(from, [patternName('a*')])
    return delivery
      ? expect(readAll(node, { cursor }, [patternName('a*')]), '4')
      : 'the poll waits, and skips a message'
  },
)

/** The time of an evicted message is estimated from the next record of its log, which here is later than the kept one. */
export const earlierEvictionIsNoGap = scenario(
  'a new subscriber gets no gap for a message of another node that was evicted before its first one',
  () => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b'], { retentionCount: 1 }) as [ScriptedNode, ScriptedNode]
    send(a, [message('a', 'evicted')])
    send(b, [message('a', 'kept')])
    send(a, [message('other', 0)])
    return expectAll([read(a, ['a'], { last: 1 }), 'kept'])
  },
)
