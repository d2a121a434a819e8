import { test } from 'tap'
import loadWabt from 'wabt'
import { decodeIndex, findStringEnd, registerReader, shared, walk } from '../../../../src/server/json/string-end.js'
import { compare } from '../../../support/compare.js'
import { readText } from '../../../support/paths.js'
import { expectGeneratedPart } from '../../../support/recorded.js'
import { fc } from '../../../support/seed.js'

/** Bytes that are nearly all allowed in a string, so the first other byte is far away. Sometimes 64 KiB and more. */
const texts = fc
  .tuple(
    fc.oneof(
      { weight: 9, arbitrary: fc.nat(400) },
      { weight: 1, arbitrary: fc.integer({ min: 60_000, max: 200_000 }) },
    ),
    fc.array(fc.tuple(fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }), fc.nat(255)), { maxLength: 5 }),
    fc.integer({ min: 0x20, max: 0x21 }),
  )
  .map(([length, others, fill]) => {
    const bytes = Buffer.alloc(length, fill)
    for (const [place, byte] of others) bytes[Math.floor(place * length)] = byte
    return bytes
  })

test('the compiled module comes from string-end.wat', async (t) => {
  const wabt = await loadWabt()
  const source = readText('src/server/json/string-end.wat')
  const { buffer } = wabt.parseWat('string-end.wat', source, { simd: true }).toBinary({})
  const base64 = Buffer.from(buffer).toString('base64')
  const lines = base64.replace(/.{1,108}/g, "  '$&',\n")
  expectGeneratedPart(t, 'src/server/json/string-end.ts', { start: 'const compiled = [\n', end: "].join('')" }, lines)
})

const isRight = (bytes: Buffer, from: number, to: number): boolean =>
  findStringEnd(bytes, from, to, registerReader(bytes)) === walk(bytes, from, to)

test('the vector search finds the same byte as a loop, at any offset', async (t) => {
  await fc.assert(
    fc.property(texts, fc.nat(80), fc.nat(80), fc.boolean(), (text, before, behind, isShared) => {
      const length = Math.min(text.length, shared.length - before - behind)
      const bytes = isShared ? shared : Buffer.alloc(before + text.length + behind)
      // A search that leaves its range would find the bytes around it.
      bytes.fill('"').set(isShared ? text.subarray(0, length) : text, before)
      return isRight(bytes, before, before + (isShared ? length : text.length))
    }),
    { numRuns: 3000 },
  )
  t.pass()
})

test('finds every byte value at every place of a vector', (t) => {
  let wrong = 0
  for (let byte = 0; byte < 256; byte++)
    for (let at = 0; at < 80; at++) {
      shared.fill('a', 0, 200)
      shared[3 + at] = byte
      // Starts after the byte, and at the end of the text.
      for (const end of [3 + at, 4 + at, 90, 190]) if (!isRight(shared, 3, Math.max(3, end))) wrong++
    }
  t.equal(wrong, 0)
  t.end()
})

test('finds the last byte of the read buffer', (t) => {
  shared.fill('a')
  const found = (start: number): number => findStringEnd(shared, start, shared.length, registerReader(shared))
  t.equal(found(0), shared.length)
  shared[shared.length - 1] = 0xff
  t.equal(decodeIndex(found(0)), shared.length)
  compare(t, found(0), '<', 0)
  shared[shared.length - 1] = 0x22
  t.equal(found(1), shared.length - 1)
  t.end()
})

test('two alternating readers never see each other’s bytes', async (t) => {
  const texts = ['a', 'b'].map((letter) => Buffer.from(`${letter.repeat(500)}"`.repeat(400)))
  const users = texts.map(registerReader)
  const places = fc.array(fc.tuple(fc.nat(1), fc.nat(200_000)), { maxLength: 50 })
  await fc.assert(
    fc.property(places, (list) =>
      list.every(([which, start]) => {
        const bytes = texts[which] ?? Buffer.alloc(0)
        return findStringEnd(bytes, start, bytes.length, users[which] ?? 0) === walk(bytes, start, bytes.length)
      }),
    ),
    { numRuns: 300 },
  )
  t.pass()
})
