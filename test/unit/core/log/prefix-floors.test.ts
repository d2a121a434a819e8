import { test } from 'tap'
import { maxPrefixFloors, PrefixFloors } from '../../../../src/core/log/prefix-floors.js'
import { Prng } from '../../../../src/tools/verify/prng.js'

test('merging never lowers the floor of a channel, or of a prefix of its name', (t) => {
  const prng = new Prng('prefixes')
  const word = (): string => Array.from({ length: prng.integer(1, 6) }, () => prng.pick([...'abc:'])).join('')
  const floors = new PrefixFloors()
  const added = Array.from({ length: 2000 }, () => ({ tenant: word(), name: word(), seq: prng.integer(1, 1e6) }))
  for (const { tenant, name, seq } of added) floors.add(tenant, name, seq, 0)
  const lowered = added.filter(
    ({ tenant, name, seq }) => Math.min(floors.of(tenant, name, false), floors.of(tenant, '', true)) < seq,
  )
  t.strictSame(lowered, [])
  t.equal(floors.highest, Math.max(...added.map(({ seq }) => seq)))
  t.end()
})

test('floors are exact up to the limit, and outdated ones make space', (t) => {
  const floors = new PrefixFloors()
  for (let i = 1; i <= maxPrefixFloors; i++) floors.add(String.fromCharCode(64 + i), 'job:1', i, 0)
  floors.add('B', 'job:2', 100, 1)
  t.equal(floors.of('B', 'job:3', false), 0)
  floors.add('C', 'job:2', 101, 1)
  t.equal(floors.of('C', 'job:3', false), 101)
  t.equal(floors.of('C', 'chat', false), 0)
  t.equal(floors.of('C', 'j', false), 0)
  t.equal(floors.of('C', 'j', true), 101)
  t.end()
})

test('a prefix that is sent to another node never ends within a character', (t) => {
  const floors = new PrefixFloors()
  for (let i = 0; i <= maxPrefixFloors; i++) floors.add('main', `a${String.fromCodePoint(0x20000 + i)}`, i + 1, 0)
  const copy = new PrefixFloors()
  for (const { prefix, seq } of floors.all) copy.addPrefix(Buffer.from(prefix).toString(), seq, 0)
  for (let i = 0; i <= maxPrefixFloors; i++) t.ok(copy.of('main', `a${String.fromCodePoint(0x20000 + i)}`, false) > i)
  t.end()
})
