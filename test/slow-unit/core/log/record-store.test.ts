import { test } from 'tap'
import { slabRows } from '../../../../src/core/log/arena.js'
import { detachBlock, joinMessages } from '../../../../src/core/log/block.js'
import { ByteSlice, type NewMessage, type StampedBlock } from '../../../../src/core/log/record.js'
import { type Entry, OriginLog, RecordStore, type Run } from '../../../../src/core/log/record-store.js'
import { missing } from '../../../../src/shared/missing.js'
import { fc } from '../../../support/seed.js'
import { message, nodeId } from '../../../support/single-node.js'

type Move = { readonly come: number; readonly to: number } | { readonly go: number; readonly count: number } | 'step'

const moves: fc.Arbitrary<readonly Move[]> = fc.array(
  fc.oneof(
    { weight: 4, arbitrary: fc.record({ come: fc.nat(1500), to: fc.nat(2) }) },
    { weight: 4, arbitrary: fc.record({ go: fc.nat(), count: fc.nat(1500) }) },
    { weight: 3, arbitrary: fc.constant('step' as const) },
  ),
  { maxLength: 40 },
)

/** The compared fields of a record. */
const told = (entry: Entry): string => JSON.stringify([entry.origin.id, detachBlock(entry.borrow())])

/** Adds and removes records of three origins, and remembers what each one was. */
class Twin {
  readonly slabs = new RecordStore()
  readonly origins = [1, 2, 3].map((n) => new OriginLog(nodeId(n), this.slabs))
  readonly held: { readonly rowId: number; readonly text: string }[] = []
  gone: { readonly entry: Entry; readonly text: string }[] = []
  #seq = 0

  come(count: number, to: number): void {
    const origin = this.origins[to] as OriginLog
    for (let i = 0; i < count; i++) {
      const seq = ++this.#seq
      const more: Partial<NewMessage> = seq % 5 === 0 ? { attributes: `,"k":${seq}`, ttlMs: seq } : {}
      const entry = origin.append({ ...message(`c${seq % 7}`, seq), ...more }, seq, seq * 3, seq)[0]
      this.held.push({ rowId: entry.rowId, text: told(entry) })
    }
  }

  go(from: number, count: number): void {
    if (this.held.length === 0) return
    for (const { rowId, text } of this.held.splice(from % this.held.length, count)) {
      const entry = this.slabs.entry(rowId)
      this.gone.push({ entry, text })
      this.slabs.free(rowId)
    }
  }

  step(): void {
    for (const { entry } of this.gone) entry.freePayload()
    this.gone = []
    this.slabs.endStep()
  }

  /** Returns what is wrong; undefined if nothing is. */
  get wrong(): string | undefined {
    if (this.slabs.count !== this.held.length) return `${this.slabs.count} of ${this.held.length}`
    if (new Set(this.held.map(({ rowId }) => rowId)).size !== this.held.length) return 'a rowId of two records'
    for (const { rowId, text } of this.held) if (told(this.slabs.entry(rowId)) !== text) return `no longer ${text}`
    for (const { entry, text } of this.gone) if (told(entry) !== text) return `gone too early: ${text}`
    return undefined
  }
}

test('a record is unchanged while it is held, and until the end of the step that releases it', async (t) => {
  await fc.assert(
    fc.property(moves, (list) => {
      const twin = new Twin()
      for (const move of list) {
        if (move === 'step') twin.step()
        else if ('come' in move) twin.come(move.come, move.to)
        else twin.go(move.go, move.count)
        const { wrong } = twin
        if (wrong !== undefined) throw new Error(wrong)
      }
    }),
    { numRuns: 60 },
  )
  t.pass()
})

test('all but a few empty slabs are freed, and those few are reused by any origin', (t) => {
  const twin = new Twin()
  twin.come(20 * slabRows, 0)
  const most = twin.slabs.size
  t.equal(most, 20)
  twin.go(0, twin.held.length)
  twin.step()
  t.equal(twin.slabs.count, 0)
  t.equal(twin.slabs.size, 4)
  twin.come(3 * slabRows, 1)
  t.equal(twin.slabs.size, 4)
  t.equal(twin.wrong, undefined)
  twin.come(2 * slabRows, 2)
  t.equal(twin.slabs.size, 5)
  t.equal(twin.wrong, undefined)
  t.end()
})

test('a few long-lived records among many short-lived ones occupy no more slabs than needed', (t) => {
  const twin = new Twin()
  for (let round = 0; round < 100; round++) {
    twin.come(slabRows, 0)
    // One of each hundred records stays.
    for (let i = twin.held.length - 1; i >= 0; i--) if (i % 100 !== 0) twin.go(i, 1)
    twin.step()
  }
  t.ok(twin.slabs.size <= twin.held.length / slabRows + 3, `${twin.slabs.size} for ${twin.held.length}`)
  t.equal(twin.wrong, undefined)
  t.end()
})

const createLog = (): OriginLog => new OriginLog(nodeId(1), new RecordStore())

const appendBlock = (origin: OriginLog, seq: number, texts: readonly unknown[]): Run => {
  const messages = texts.map((text) => message('a', text))
  return origin.append(joinMessages(messages, Number.POSITIVE_INFINITY)[0] ?? missing(), seq, seq, 0)
}

test('a slab is filled before the next one opens, and a released row is used again after the step', (t) => {
  const origin = createLog()
  const { records } = origin
  const [{ rowId }] = appendBlock(origin, 1, new Array(slabRows).fill(0))
  t.equal(records.size, 1)
  origin.drop(1)
  records.endStep()
  t.equal(appendBlock(origin, slabRows + 1, [0])[0].rowId, rowId)
  t.equal(records.size, 1)
  t.throws(() => records.entry(slabRows), /the record was released/)
  t.end()
})

test('a record comes out with the fields that it was stored with, and no others', (t) => {
  const dedupKey = { user: '', key: 'producer' }
  const variants: readonly Partial<StampedBlock>[] = [
    {},
    { head: '{"a":1,"message_id":', tail: '}' },
    { publisher: 'ann', attributes: ',"k":1', ttlMs: 5, lastValue: { untilMs: 9 }, batchRemaining: 2 },
    { dedupKey, number: 5 },
    { dedupKey, number: 5, since: 2, preceding: 1 },
    { dedupKey: { ...dedupKey, digest: 1 } },
    { tail: '' },
  ]
  for (const variant of variants) {
    const block = { ...message('a', 1), seq: 1, time: 7, ...variant }
    const [entry] = createLog().append(block, 1, 7, 100)
    t.strictSame(detachBlock(entry.copy(130.5)), { ...block, ageMs: 30 })
    t.strictSame([entry.head, entry.tail], [block.head, block.tail])
    t.equal(entry.copy(90).ageMs, 0, 'no age is negative')
  }
  t.end()
})

test('a record without a payload takes no region', (t) => {
  const origin = createLog()
  origin.append({ ...message('a', 1), tail: '' }, 1, 1, 0)
  t.equal(origin.records.arena.capacity, 0)
  t.end()
})

test('a record whose claim has been released is copied without its deduplication state', (t) => {
  const block = { ...message('a', 1), seq: 1, time: 1 }
  const [entry] = createLog().append({ ...block, dedupKey: { user: '', key: 'p' }, number: 5, since: 2 }, 1, 1, 0)
  entry.dedupKey = undefined
  t.strictSame(detachBlock(entry.copy(0)), { ...block, ageMs: 0 })
  t.end()
})

test('a block whose payloads cannot be stored is reported, takes no memory, and forms no run', (t) => {
  const origin = createLog()
  const errors: unknown[] = []
  origin.records.onFailure = (error) => errors.push(error)
  const bytes = Object.assign(Buffer.alloc(4), { copy: missing })
  const columns = { channels: ['a', 'a'], lengths: [2, 2] }
  const run = origin.append({ ...message('a', 0), tail: new ByteSlice(bytes, 0, 4), columns }, 1, 1, 0)
  t.strictSame([errors.length, origin.floors.failed, origin.records.arena.bytes], [2, 2, 0])
  t.equal(run[0].runWhile(Number.POSITIVE_INFINITY).length, 1)
  t.equal(run[0].borrow(run).tail, '')
  t.end()
})

test('a run ends at a record whose age or claim has changed', (t) => {
  const lengthWith = (change: Partial<Entry>): number => {
    const run = appendBlock(createLog(), 1, [1, 2, 3])
    Object.assign(run[2] ?? missing(), change)
    return run[0].runWhile(Number.POSITIVE_INFINITY).length
  }
  t.strictSame([{}, { acceptedAtMs: -5 }, { dedupKey: { user: '', key: 'p' } }].map(lengthWith), [3, 2, 2])
  t.end()
})

test('records that compaction has made neighbours do not become a run', (t) => {
  const one = createLog()
  const two = new OriginLog(nodeId(2), one.records)
  const [first, , third = missing()] = appendBlock(one, 1, [1, 2, 3])
  const [, foreign = missing()] = appendBlock(two, 3, [3, 4])
  one.drop(2)
  two.drop(3)
  const filler = message('a', 'x'.repeat(200_000))
  for (let seq = 10; seq < 60; seq++) one.append(filler, seq, seq, 0)
  for (let seq = 10; seq < 60; seq++) if (seq % 5 !== 0 || seq === 10) one.drop(seq)
  const [start = 0, ...offsets] = [first, third, foreign].map((each) => (each.borrow().tail as ByteSlice).at)
  t.strictSame(offsets, [start + first.payloadBytes, start + 2 * first.payloadBytes], 'the payloads are adjacent')
  t.strictSame([third.continues(first), foreign.continues(third)], [false, false])
  t.end()
})
