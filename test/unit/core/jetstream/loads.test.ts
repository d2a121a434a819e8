import { test } from 'tap'
import { PageQueue, type PageReader, pageQueueLimits } from '../../../../src/core/jetstream/page-queue.js'
import * as loads from '../../../scenarios/jetstream-loads.js'
import { ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { playAll } from '../../../scenarios/support/play.js'
import { message } from '../../../support/single-node.js'

const { slots, oldestEvery, slowMs, silentMs, pageBytes } = pageQueueLimits

playAll(loads)

/** A queue with readers that request one page after another. */
class Readers {
  nowMs = 0
  readonly queue = new PageQueue(this)
  readonly inFlight: { readonly epoch: number; readonly reader: PageReader }[] = []
  #epoch = 0

  add(count: number, remainingBytes = 1): PageReader[] {
    return Array.from({ length: count }, () => {
      const reader: PageReader = { isAwaited: true, remainingBytes, onSlotFree: () => this.#request(reader) }
      this.#request(reader)
      return reader
    })
  }

  #request(reader: PageReader): void {
    if (!this.queue.admit(reader)) return
    this.#epoch++
    this.queue.occupy(this.#epoch)
    this.inFlight.push({ epoch: this.#epoch, reader })
  }

  /** Responds to the oldest requests, and returns their readers. */
  respond(count: number): PageReader[] {
    return Array.from({ length: count }, () => {
      const { epoch, reader } = this.inFlight.shift() as Readers['inFlight'][number]
      this.queue.onEvent({ type: 'restored', tenant: 'main', epoch, values: [] })
      this.#request(reader)
      return reader
    })
  }
}

test('a large reader is not starved by small ones', (t) => {
  const readers = new Readers()
  readers.add(slots + 1)
  const [large] = readers.add(1, 1e9)
  t.ok(readers.respond(slots + 2 * oldestEvery).includes(large as PageReader))
  t.end()
})

test('slow pages reduce the slots to one, and fast pages restore them', (t) => {
  const readers = new Readers()
  readers.add(2 * slots)
  readers.nowMs += slowMs + 1
  readers.respond(slots)
  t.equal(readers.inFlight.length, 1)
  readers.respond(2 * slots)
  t.equal(readers.inFlight.length, slots)
  t.end()
})

test('the slots of lost requests are freed after a reconnect, or after a timeout', (t) => {
  const readers = new Readers()
  readers.add(3 * slots)
  readers.queue.onConnected()
  t.equal(readers.inFlight.length, 2 * slots)
  readers.nowMs += silentMs - 1
  readers.queue.tick()
  t.equal(readers.inFlight.length, 2 * slots)
  readers.nowMs++
  readers.queue.tick()
  t.equal(readers.inFlight.length, 3 * slots)
  t.end()
})

test('a page in flight counts in the memory budget', (t) => {
  const site = new ScriptedJetStreamCluster()
  site.log.messageBytes = 100_000
  const writer = site.start('writer')
  writer.publish(message('a', 1))
  writer.receiveEvents()
  const node = site.add('new')
  node.poll('now', ['a'])
  while (node.link.events[0]?.type !== 'loaded') node.receiveEvents(1)
  t.equal(node.engine.measureMemory().contentBytes, pageBytes)
  t.end()
})
