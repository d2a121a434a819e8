import { test } from 'tap'
import { BinaryReader, BinaryWriter } from '../../../../../src/server/cluster/wire/binary.js'

test('strings are read as they were written, even if they collide in the cache', (t) => {
  const names = Array.from({ length: 50_000 }, (_, i) => `${i % 7 === 0 ? 'é' : 'e'}${'x'.repeat(i % 45)}${i}`)
  const writer = new BinaryWriter(16)
  for (const name of [...names, '', ...names]) writer.text(name)
  const reader = new BinaryReader(writer.bytes)
  t.equal(
    [...names, '', ...names].find((name) => reader.text(100) !== name),
    undefined,
  )
  t.equal(reader.isAtEnd, true)
  t.end()
})

test('the Latin-1 bytes of a string that was just read are not taken for that string', (t) => {
  const read = (bytes: readonly number[]): string => new BinaryReader(Buffer.from([bytes.length, ...bytes])).text(100)
  t.equal(read([0xc3, 0xa9]), 'é')
  t.throws(() => read([0xe9]), /not UTF-8/)
  t.end()
})

test('a string may hold the replacement character, but no invalid UTF-8, and must not be cut off', (t) => {
  const read = (...bytes: number[]): string => new BinaryReader(Buffer.from(bytes)).text(100)
  t.equal(read(3, 0xef, 0xbf, 0xbd), '\ufffd')
  t.throws(() => read(1, 0xff), /not UTF-8/)
  t.throws(() => read(3, 0x61, 0x62), /cut off/)
  t.throws(() => read(0x80), /cut off/)
  t.end()
})
