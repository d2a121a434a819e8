import { test } from 'tap'
import { freeUnusedMemory, maxRegionPayloadBytes } from '../../../../src/core/log/arena.js'
import { OriginLog, RecordStore, type Slab } from '../../../../src/core/log/record-store.js'
import { compare } from '../../../support/compare.js'
import { fc } from '../../../support/seed.js'
import { nodeId } from '../../../support/single-node.js'

const region = 2 ** 20

/** The texts that are held now, and those that were handed out. */
interface Held {
  readonly slab: Slab
  readonly index: number
  readonly text: string
}

/** An arena and the owners of its texts. */
class Store {
  readonly #slabs = new RecordStore()
  readonly #origin = new OriginLog(nodeId(1), this.#slabs)
  readonly arena = this.#slabs.arena

  hold(text: string): Held {
    const { slab, index } = this.#slabs.allocate(this.#origin)
    slab.lengths[index] = text.length
    this.arena.store([{ slab, index }], text)
    return { slab, index, text }
  }

  read({ slab, index }: Held): string {
    return this.arena.read(slab, index)
  }

  release({ slab, index }: Held): void {
    this.arena.free(slab, index)
    this.#slabs.free(slab.rowIdOf(index))
  }

  /** The end of a step. */
  forget(): void {
    this.#slabs.endStep()
    freeUnusedMemory()
  }
}

/** All texts differ, so an overwritten one is noticed. */
const textOf = (n: number, length: number): string => `${n}\u00ff`.repeat(length).slice(0, length)

type Move = { readonly hold: number } | { readonly release: number }

const length = fc.oneof(
  { weight: 2, arbitrary: fc.integer({ min: 1, max: 300 }) },
  { weight: 3, arbitrary: fc.integer({ min: 300, max: 40_000 }) },
  { weight: 1, arbitrary: fc.integer({ min: 40_000, max: maxRegionPayloadBytes }) },
)
const moves = (release: fc.Arbitrary<number>): fc.Arbitrary<readonly Move[]> =>
  fc.array(fc.oneof(fc.record({ hold: length }), fc.record({ release })), { maxLength: 400, size: 'max' })

/** Returns what is wrong; undefined if nothing is. */
const play = (list: readonly Move[]): string | undefined => {
  const store = new Store()
  const { arena } = store
  const held: Held[] = []
  let bytes = 0
  for (const [n, move] of list.entries()) {
    if ('hold' in move) {
      const text = textOf(n, move.hold)
      held.push(store.hold(text))
      bytes += text.length
    } else if (held.length > 0) {
      const [gone] = held.splice(move.release % held.length, 1)
      if (gone) store.release(gone)
      store.forget()
      bytes -= gone?.text.length ?? 0
    }
    if (arena.bytes !== bytes) return `${arena.bytes} of ${bytes} bytes`
    const most = 1.5 * bytes + 6 * region
    if (arena.capacity > most) return `${arena.capacity} for ${bytes} bytes`
  }
  store.forget()
  for (const each of held) if (store.read(each) !== each.text) return `${each.text.slice(0, 8)} is not what it was`
  for (const each of held) store.release(each)
  return arena.bytes === 0 && arena.capacity === 0 ? undefined : 'something is left'
}

test('stored texts never change, and the arena uses little more memory than they need', async (t) => {
  const anywhere = moves(fc.nat(1000))
  const oldest = moves(fc.constant(0))
  const newest = moves(fc.constant(-1))
  for (const list of [anywhere, oldest, newest])
    await fc.assert(
      fc.property(list, (each) => {
        const wrong = play(each)
        if (wrong !== undefined) throw new Error(wrong)
      }),
      { numRuns: 40 },
    )
  t.pass()
})

test('compaction frees the regions in which only a few texts are left', (t) => {
  const store = new Store()
  const { arena } = store
  const all: Held[] = []
  for (let n = 0; n < 64 * 40; n++) all.push(store.hold(textOf(n, 16_000)))
  store.forget()
  compare(t, arena.capacity, '>=', 38 * region)
  const left = all.filter((_, n) => n % 40 === 0)
  for (const [n, each] of all.entries()) if (n % 40 !== 0) store.release(each)
  t.equal(arena.bytes, left.length * 16_000)
  t.ok(arena.capacity <= 1.5 * arena.bytes + 6 * region, `${arena.capacity} for ${arena.bytes}`)
  for (const each of left) t.equal(store.read(each), each.text)
  t.end()
})

test('a long text can be read again in a later step, until it is released', (t) => {
  const store = new Store()
  const held = store.hold(textOf(1, 5000))
  t.equal(store.read(held), textOf(1, 5000))
  store.forget()
  t.equal(store.read(held), textOf(1, 5000))
  store.release(held)
  t.throws(() => store.read(held), /use after free/)
  t.end()
})

test('a released text cannot be read, and a second release changes nothing', (t) => {
  const store = new Store()
  for (const length of [1, 5000]) {
    const held = store.hold(textOf(1, length))
    store.release(held)
    store.arena.free(held.slab, held.index)
    t.equal(store.arena.bytes, 0)
    t.throws(() => store.read(held), /use after free/)
  }
  t.end()
})

test('a very long text takes no region', (t) => {
  const store = new Store()
  const text = textOf(1, maxRegionPayloadBytes + 1)
  const held = store.hold(text)
  store.forget()
  t.equal(store.arena.bytes, 0)
  t.equal(store.arena.capacity, 0)
  t.equal(store.read(held), text)
  store.release(held)
  t.throws(() => store.read(held), /use after free/)
  t.end()
})

test('borrowed bytes stay unchanged until the step ends, although their region is free', (t) => {
  const store = new Store()
  const { slab, index } = store.hold('first')
  const borrowed = store.arena.borrow(slab, index)
  store.arena.free(slab, index)
  store.hold('other')
  t.equal(borrowed.toString(), 'first')
  t.end()
})

test('up to four emptied regions are used again in later steps, and the others are given up', (t) => {
  const store = new Store()
  const text = 'x'.repeat(maxRegionPayloadBytes)
  const fill = () => Array.from({ length: 8 * (region / maxRegionPayloadBytes) }, () => store.hold(text))
  const regionsOf = (all: readonly Held[]) =>
    new Set(all.map(({ slab, index }) => store.arena.borrow(slab, index).bytes))
  const first = fill()
  const used = regionsOf(first)
  for (const each of first) {
    store.release(each)
    store.forget()
  }
  t.equal(store.arena.capacity, 0)
  t.equal([...regionsOf(fill())].filter((bytes) => used.has(bytes)).length, 4)
  t.end()
})

test('compaction begins when regions are mostly empty, and moves at most 256 payloads at a time', (t) => {
  const store = new Store()
  const small = Array.from({ length: 600 }, (_, n) => store.hold(textOf(n, 10)))
  const text = 'x'.repeat(200_000)
  const large = Array.from({ length: 50 }, () => store.hold(text))
  const regionOf = ({ slab, index }: Held) => store.arena.borrow(slab, index).bytes
  const home = regionOf(small[0] as Held)
  const moved = new Set<number>()
  for (const [n, each] of large.entries()) {
    if (n % 5 !== 0 || n === 0) store.release(each)
    const count = small.filter((held) => regionOf(held) !== home).length
    if (n < 15) t.equal(count, 0, 'a little unused space is tolerated')
    moved.add(count)
  }
  t.strictSame([...moved], [0, 256, 512, 600])
  t.ok(small.every((each) => store.read(each) === each.text))
  t.end()
})

test('the readers of one step share the copy of a long text, and that copy is not kept for later steps', (t) => {
  const store = new Store()
  const held = store.hold(textOf(1, 5000))
  store.read(held)
  // Equal strings cannot be told apart, so a change of the bytes shows whether they are copied again.
  const { bytes, at } = store.arena.borrow(held.slab, held.index)
  bytes.fill('x'.charCodeAt(0), at, at + 5000)
  t.equal(store.read(held), held.text)
  store.forget()
  t.equal(store.read(held), 'x'.repeat(5000))
  t.end()
})

test('neither the buffer nor a copy of a very long text is kept after its release', (t) => {
  const store = new Store()
  const held = store.hold('x'.repeat(maxRegionPayloadBytes + 1))
  const { slab, index } = held
  const stale = { ...slab, regions: slab.regions.slice(), lengths: slab.lengths.slice(), rowIdOf: slab.rowIdOf }
  t.equal(store.arena.read(stale, index).length, maxRegionPayloadBytes + 1)
  store.release(held)
  t.throws(() => store.arena.read(stale, index), /use after free/)
  t.end()
})
