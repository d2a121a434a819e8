// The latest write wins: over a request that has waited in a paused node, over a wrong clock, and in every read.

import { barrierMs } from '../../src/core/cluster/read-barrier.js'
import { coreDefaults } from '../../src/core/options.js'
import type { Subscriber } from '../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { LastValueCluster } from './support/last-value-cluster.js'
import { scenario } from './support/scenario.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const dayMs = 86_400_000

const pause = (node: ScriptedNode, ms: number): void => {
  node.up = false
  node.net.pass(ms)
  node.up = true
}

const resultOf = (node: ScriptedNode, publisher: object): string => {
  node.net.until(() => node.outcomes.has(publisher))
  const outcome = node.outcomes.get(publisher)
  if (outcome?.ok) return 'stored'
  return outcome?.unknown ? 'unknown' : 'refused'
}

/** A write arrives just after a pause: at the paused member, at an observer of that member, or at a paused observer. */
export const pausedNodeRefuses = scenario(
  "a write that has waited through a node's pause is refused, and a later write is accepted",
  () => {
    for (const [paused, target] of ['aa', 'ao', 'oo'])
      for (const [pauseMs, isInProcess, wanted] of [
        [1500, false, 'refused'],
        [700, false, 'stored'],
        [1500, true, paused === target ? 'stored' : 'refused'],
      ] as const) {
        const net = new ScriptedNetwork()
        const [a] = net.start(['a', 'b']) as Three
        const observer = net.observe('o', [a])
        net.until(() => observer.engine.ready)
        const node = target === 'a' ? a : observer
        pause(paused === 'a' ? a : observer, pauseMs)
        net.pass(200)
        const publisher = isInProcess ? { isInProcess } : {}
        node.publish(message('a', 'waited'), { publisher })
        const result = resultOf(node, publisher)
        net.pass(coreDefaults.pauseBacklogMs)
        const later = resultOf(node, node.publish(message('a', 'later')))
        if (result !== wanted || later !== 'stored' || a.texts().includes('waited') !== (wanted === 'stored'))
          return `after ${pauseMs} ms at ${paused}, a write at ${target} is ${result}, and a later one is ${later}`
      }
    return undefined
  },
)

/** A write waits for a view change, which ends long after the node's pause. */
export const queuedWriteIsStale = scenario(
  'a write that has waited for a view change since before a pause is refused',
  () => {
    const net = new ScriptedNetwork()
    const [, b, c] = net.start(['a', 'b', 'c']) as Three
    net.lose = (_from, _to, { type }) => type === 'sync'
    net.kill(c)
    net.until(() => b.state === 'frozen')
    const publisher = b.publish(message('a', 'waited'))
    pause(b, 1200)
    net.pass(coreDefaults.pauseBacklogMs + 300)
    if (b.outcomes.has(publisher)) return 'the write was not queued'
    net.lose = () => false
    const result = resultOf(b, publisher)
    return result === 'refused' ? undefined : `the write is ${result}`
  },
)

/** A node with a clock that is two days ahead begins a history of its own, and then meets the others. */
export const wrongClockDeletesNothing = scenario(
  'a node whose clock is days ahead expires no value of the others',
  () => {
    for (const founder of [false, true]) {
      const cluster = new LastValueCluster('ab', { channelRetention: ['v:*=newest:80s'] })
      const { net, options } = cluster
      cluster.publish('a', message('v:1', 'carried'))
      cluster.publish('b', message('v:2', 'kept'))
      const endMs = net.ms + 80_000
      const observer = net.observe('o', [cluster.node('b')], options)
      const c = net.add('c', { ...options, founder, quorum: 2 }, 2 * dayMs)
      net.pass(5000)
      net.link(c, cluster.node('a'))
      net.until(() => c.view === 'abc' && c.engine.ready && observer.engine.ready)
      cluster.publish('c', message('v:3', 'new'))
      const readAll = (): string =>
        [...new Set([...'abco'].map((name) => cluster.read(name, { last: 1 }, 10)))].join('/')
      net.pass(1000)
      const met = readAll()
      cluster.forget('b', cluster.restart('a', 'c'))
      net.pass(endMs - 2000 - net.ms)
      const beforeEnd = readAll()
      net.pass(4000)
      const all = [met, beforeEnd, readAll()].join(', ')
      if (all !== 'carried kept new, carried kept new, new') return `the nodes have: ${all}`
    }
    return undefined
  },
)

export const valueExpiresDuringSuspension = scenario('a value expires although its machine was suspended', () => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['v:*=newest:30s'] })
  const { net } = cluster
  cluster.publish('a', message('v:1', 'expired'))
  net.pass(10)
  net.suspend(cluster.node('b'))
  net.pass(40_000)
  net.resume(cluster.node('b'))
  net.until(() => net.nodes.every(({ view, state }) => view === 'ab' && state === 'ready'))
  return cluster.read('b') === '' ? undefined : 'the value has outlived its age'
})

/** Starts a read as the client port does. The returned function waits for its end, and returns the newest message. */
const startRead = (node: ScriptedNode, barrierRetries = 0): (() => unknown) => {
  const subscriber: Subscriber = { needsBarrier: true, barrierRetries }
  const poll = () => node.poll({ last: 1 }, ['a'], { subscriber })
  poll()
  // A long poll with several subscriptions may be sent again while it waits.
  poll()
  return () => {
    node.net.until(() => !subscriber.needsBarrier)
    if (!node.deliveries.has(subscriber)) poll()
    const delivery = node.deliveries.get(subscriber)
    return delivery && textsOf(delivery)[0]
  }
}

/** b learns late that c holds a message, so a acknowledges it long before b commits it. */
export const readsIncludeAcknowledged = scenario(
  'a read at any node includes every message that was acknowledged before it',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    const observer = net.observe('o', [b])
    net.until(() => observer.engine.ready)
    net.delay = (from, to) => (from === c && to === b ? 100 : 0)
    for (const node of [b, observer, a, b, observer]) {
      const sentMs = net.ms
      resultOf(a, a.publish(message('a', sentMs)))
      if (startRead(node)() !== sentMs) return `${node.name} returns the previous message`
      if (net.ms - sentMs > 150) return `${node.name} waits longer than the commit takes`
    }
    return undefined
  },
)

/** A pong that left the member before a message was published arrives after a read has begun. */
export const earlierPongDoesNotCount = scenario(
  'a read at an observer waits for a pong that was requested after the read began',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a']) as Three
    const observer = net.observe('o', [a])
    net.until(() => observer.engine.ready)
    let hasPonged = false
    net.delay = (from) => (from === a ? 100 : 0)
    net.lose = (_from, _to, { type }) => {
      hasPonged ||= type === 'pong'
      return false
    }
    net.until(() => hasPonged)
    net.pass(20)
    resultOf(a, a.publish(message('a', 'new')))
    return startRead(observer)() === 'new' ? undefined : 'the observer returns the previous message'
  },
)

/** Stores one message, and then pauses a member, so that a second message cannot be committed. */
const stallCommits = () => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as Three
  const observer = net.observe('o', [b])
  resultOf(a, a.publish(message('a', 'acknowledged')))
  net.until(() => observer.engine.ready)
  c.up = false
  a.publish(message('a', 'stalled'))
  net.pass(10)
  return { net, b, observer }
}

/** Commits are stalled until the paused member is excluded, which takes longer than one timeout of the barrier. */
export const retryingReadOutlastsStall = scenario(
  'a read that retries at the barrier outlasts a stall, and delays no other read',
  () => {
    const { net, b, observer } = stallCommits()

    const sinceMs = net.ms
    const patient = [startRead(b, 9), startRead(observer, 9)]
    for (const [retries, finish] of [startRead(b), startRead(b, 1)].entries()) {
      const isInTime = finish() === 'acknowledged' && Math.abs(net.ms - sinceMs - (retries + 1) * barrierMs) <= 10
      if (!isInTime) return `a read with ${retries} retries ends after ${net.ms - sinceMs} ms`
    }
    if (!patient.every((finish) => finish() === 'stalled')) return 'a read has given up although it had retries left'
    return net.ms - sinceMs <= 4 * barrierMs ? undefined : 'a read retries although its records are committed'
  },
)

export const committedReadDoesNotRetry = scenario('a read retries at the barrier only after a timeout', () => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as Three
  net.delay = (from, to) => (from === c && to === b ? 100 : 0)
  resultOf(a, a.publish(message('a', 'first')))
  const finish = startRead(b, 1)
  net.pass(50)
  resultOf(a, a.publish(message('a', 'second')))
  startRead(b)
  return finish() === 'first' ? undefined : 'the read has waited for a later one'
})

/** A member is paused, so that nothing is committed until it is excluded. */
export const stalledMemberDelaysReadsBriefly = scenario(
  'a paused member delays reads only until the read barrier times out',
  () => {
    const { net, b, observer } = stallCommits()
    const cancelled: Subscriber = { needsBarrier: true }
    b.poll('earliest', ['a'], { subscriber: cancelled })
    net.step(b, { type: 'cancel', subscriber: cancelled })
    const sinceMs = net.ms
    const texts = [b, observer].map((node) => startRead(node)).map((finish) => finish())
    if (!cancelled.needsBarrier) return 'a subscriber that has left is asked to poll again'
    return texts.every((text) => text === 'acknowledged') && net.ms - sinceMs <= barrierMs + 10
      ? undefined
      : `the reads return ${texts} after ${net.ms - sinceMs} ms`
  },
)
