import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import type { From } from '../../../../src/core/step.js'
import { message, SingleNode } from '../../../support/single-node.js'
import type { Scenario } from '../mesh/scenarios.js'

/** Returns the texts up to the present, with `gap` in its place. */
export const readAll = (node: SingleNode, start: From, channels: readonly string[], limit = 100): string => {
  const all: unknown[] = []
  for (let from = start; ; ) {
    const { delivery, texts, cursor, refusal } = node.poll(from, channels, { waitMs: 0, limit })
    all.push(...(delivery?.gap ? ['gap'] : []), ...texts, ...(refusal ? [refusal] : []))
    if (!delivery?.more) return all.join(' ')
    from = { cursor }
  }
}

const expect = (got: string, wanted: string): string | undefined =>
  got === wanted ? undefined : `the subscriber read "${got}", and should have read "${wanted}"`

const tipOf = (node: SingleNode): From => ({ cursor: node.poll('now', ['x'], { waitMs: 0 }).cursor })

export const busyBesideQuiet: Scenario = () => {
  const node = new SingleNode({ retentionCount: 2 })
  const from = tipOf(node)
  node.publish([message('quiet', 1), message('quiet', 2), ...[3, 4, 5, 6].map((n) => message('busy', n))])
  return expect(readAll(node, from, ['quiet', 'busy'], 1), 'gap 1 2 5 6')
}

export const batchOverrunsRing: Scenario = () => {
  const node = new SingleNode({ retentionCount: 2 })
  const waiting = node.poll('now', ['a'])
  node.publish([1, 2, 3].map((n) => message('a', n)))
  return expect([waiting.delivery?.gap && 'gap', ...waiting.texts].join(' '), 'gap 2 3')
}

export const beginningIsGone: Scenario = () => {
  const node = new SingleNode({ retentionCount: 2 })
  node.publish([1, 2, 3].map((n) => message('answer', n)))
  return expect(readAll(node, 'earliest', ['answer'], 1), 'gap 2 3')
}

export const sharedWithBusy: Scenario = () => {
  const node = new SingleNode({ retentionCount: 1 })
  const from = tipOf(node)
  node.publish([message(joinNames(['quiet', 'busy']), 1), message('busy', 2)])
  return expect(`${readAll(node, from, ['quiet'])}, ${readAll(node, from, ['busy'])}`, '1, gap 2')
}

export const signalExpires: Scenario = () => {
  const node = new SingleNode()
  const from = tipOf(node)
  node.publish([message('a', 1, { ttlMs: 100 }), message('a', 2), message('a', 3, { ttlMs: 100 })])
  node.pass(1000)
  return expect(`${readAll(node, from, ['a'])}, ${readAll(node, { last: 1 }, ['a'])}`, '2, 2')
}

export const stateIsReplaced: Scenario = () => {
  const node = new SingleNode({ channelRetention: ['state:*=newest'], retentionMs: 10_000 })
  const from = tipOf(node)
  node.publish([1, 2].map((n) => message('state:a', n)))
  const replaced = readAll(node, from, ['state:a'])
  node.pass(11_000)
  return expect(`${replaced}, ${readAll(node, from, [patternName('state:*')])}`, '2, gap')
}

export const searchStops: Scenario = () => {
  const node = new SingleNode({ patternChannelsMax: 0, stepWorkMax: 6 })
  node.publish(message('a0', 0))
  const from = tipOf(node)
  node.publish([1, 2, 3].map((n) => message('other', n)).concat(message('a1', 4)))
  const { delivery, cursor } = node.poll(from, [patternName('a*')])
  return delivery ? expect(readAll(node, { cursor }, [patternName('a*')]), '4') : 'it waits, and passes a message'
}
