import { test } from 'tap'
import { type Cursor, formatCursor, parseCursor } from '../../../../src/core/log/cursor.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import type { Delivery, From } from '../../../../src/core/step.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { compare } from '../../../support/compare.js'
import { fuzz, must } from '../../../support/fuzz.js'
import { logUniform } from '../../../support/log-uniform.js'
import { mutated } from '../../../support/mutate.js'
import { message, SingleNode, textsOf } from '../../../support/single-node.js'

const alphabet = '-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz'
const most = BigInt(Number.MAX_SAFE_INTEGER)
const maxLength = 6144
const maxOrigins = 64

/** The number that these digits encode; undefined if they are not canonical. */
const numberIn = (text: string): number | undefined => {
  if (!/^[-0-9A-Z_a-z]{1,9}$/.test(text) || /^-./.test(text)) return undefined
  let number = 0n
  for (const digit of text) number = number * 64n + BigInt(alphabet.indexOf(digit))
  return number <= most ? Number(number) : undefined
}

/** FNV-1a as published, folded to 24 bits. */
const sumOf = (text: string): string => {
  let hash = 0x811c9dc5n
  for (let i = 0; i < text.length; i++) hash = ((hash ^ BigInt(text.charCodeAt(i))) * 0x01000193n) & 0xffffffffn
  const sum = Number((hash ^ (hash >> 24n)) & 0xffffffn)
  return [18, 12, 6, 0].map((shift) => alphabet[(sum >> shift) & 63]).join('')
}

const sealed = (inner: string): string => `${inner}.${sumOf(inner)}`

/** A slow reference subscriber of cursors. */
const twin = (text: string): Cursor | undefined => {
  const [, inner = '', sum = ''] = /^(.+)\.([^.]*)$/s.exec(text) ?? []
  if (text.length > maxLength || !inner.startsWith('1.') || sum !== sumOf(inner)) return undefined
  const [time = '', ...parts] = inner.slice(2).split('.')
  const known = parts.map((part) => /^(~{0,2})([-0-9A-Z_a-z]{14})(.+)$/s.exec(part))
  const origins = known.map((match) => (match?.[2] ?? '') as NodeId)
  const seqs = known.map((match) => numberIn(match?.[3] ?? '') ?? -1)
  const isSorted = origins.every((origin, i) => i === 0 || (origins[i - 1] ?? '') < origin)
  const at = numberIn(time)
  if (at === undefined || seqs.includes(-1) || !isSorted || parts.length > maxOrigins) return undefined
  return { time: at, origins, seqs }
}

const wide = (prng: Prng): number =>
  prng.chance(0.1) ? Number.MAX_SAFE_INTEGER - prng.below(2) : Math.floor(logUniform(prng, 1, 2 ** 53)) - 1

const anyId = (prng: Prng): NodeId => Array.from({ length: 14 }, () => prng.pick([...alphabet])).join('') as NodeId

/** Formats a cursor as version 1.0.0 does, which puts up to two `~` before an origin. */
const formatMarked = (cursor: Cursor, prng: Prng): string => {
  const [version, time, ...parts] = formatCursor(cursor).split('.').slice(0, -1)
  return sealed([version, time, ...parts.map((part) => prng.pick(['', '', '', '~', '~~']) + part)].join('.'))
}

const withoutMarks = (text: string): string => sealed(text.slice(0, text.lastIndexOf('.')).replaceAll('~', ''))

const anyCursor = (prng: Prng): Cursor => {
  const count = prng.chance(0.1) ? prng.below(70) : prng.below(6)
  const origins = [...new Set(Array.from({ length: count }, () => anyId(prng)))].sort()
  return { time: wide(prng), origins, seqs: origins.map(() => wide(prng)) }
}

const words = [
  '.',
  '~',
  '~~',
  '..',
  '-',
  '--',
  '1.',
  '0.',
  '2.',
  'zzzzzzzzz',
  '0--------',
  'z',
  '\0',
  'é',
  '\ud800',
  ' ',
  '%2E',
  '=',
  '+',
  '/',
]

/** Latin1, so that every byte is a character. */
const edited = (text: string, prng: Prng): string =>
  mutated(Buffer.from(text, 'latin1'), prng, words).toString('latin1')

const forged = (text: string, prng: Prng): string => {
  if (prng.chance(0.3)) return edited(text, prng)
  // With a right checksum, which guards against accidents only.
  return sealed(edited(text.slice(0, text.lastIndexOf('.')), prng))
}

test('every text is read as a cursor or refused, like the reference does', async (t) => {
  let [taken, refused] = [0, 0]
  await fuzz(t, { short: 200, long: 40_000 }, (prng) => {
    const cursor = anyCursor(prng)
    const text = formatMarked(cursor, prng)
    const said = text.length <= maxLength && cursor.origins.length <= maxOrigins ? cursor : undefined
    must(JSON.stringify(parseCursor(text, maxOrigins)) === JSON.stringify(said), 'not what went in', text, said)
    const other = forged(text, prng)
    const [read, expected] = [parseCursor(other, maxOrigins), twin(other)]
    must(JSON.stringify(read) === JSON.stringify(expected), 'not as the twin says', other, read, expected)
    const known = parseCursor(other, maxOrigins, cursor.origins)
    must(JSON.stringify(known) === JSON.stringify(read), 'not the same where its origins are known', other, known, read)
    if (read) must(formatCursor(read) === withoutMarks(other), 'written otherwise than read', other, formatCursor(read))
    if (read && other !== text) taken++
    else if (!read) refused++
  })
  t.ok(taken > 0 && refused > 0, `${taken} forged ones were taken, ${refused} refused`)
})

/** A node on its own with a few messages on two channels. Some may be evicted. */
const nodeOf = (prng: Prng): SingleNode => {
  const node = new SingleNode({ retentionCount: prng.integer(1, 6), maxCursorOrigins: prng.integer(1, 8) })
  for (let n = prng.below(12); n > 0; n--) {
    node.publish(message(prng.pick(['a', 'b']), n))
    if (prng.chance(0.2)) node.pass(prng.below(2000))
  }
  node.effects = []
  return node
}

/** Positions of this node, of other nodes, or of both. */
const cursorFor = (node: SingleNode, prng: Prng): string => {
  const { id } = node.engine
  const near = prng.chance(0.5) ? prng.below(15) : wide(prng)
  const cursor = anyCursor(prng)
  if (prng.chance(0.3)) return formatCursor(cursor)
  const origins = [...cursor.origins.slice(0, prng.below(4)), id].sort()
  const seqs = origins.map((origin) => (origin === id ? near : wide(prng)))
  const own = node.poll('now', ['a'], { waitMs: 0 }).cursor
  return prng.chance(0.2) ? own : formatMarked({ ...cursor, origins, seqs }, prng)
}

/** All messages that a subscriber gets from this cursor on. */
const chain = (node: SingleNode, from: From, prng: Prng): readonly Delivery[] => {
  const deliveries: Delivery[] = []
  const limit = prng.integer(1, 5)
  for (let at = from; ;) {
    node.effects = []
    const asked = node.poll(at, ['a', 'b'], { waitMs: 0, limit })
    const { delivery } = asked
    if (!delivery) {
      must(asked.refusal === 'bad_cursor' && deliveries.length === 0, 'refused', asked.refusal, at)
      return []
    }
    deliveries.push(delivery)
    const isPosition = (text: string): boolean => text.length <= maxLength && twin(text) !== undefined
    must(delivery.cursor.split('..').every(isPosition), 'no cursor', delivery.cursor)
    if (delivery.messages.length === 0 && !delivery.gap) return deliveries
    must(deliveries.length < 40, 'it never ends', at)
    at = { cursor: delivery.cursor }
  }
}

/** The number of this node's messages that the cursor claims to have read. */
const seqOf = (node: SingleNode, text: string): number => {
  const cursor = twin(text)
  return cursor?.seqs[cursor.origins.indexOf(node.engine.id)] ?? 0
}

test('a made-up cursor gets existing messages only, each one once', async (t) => {
  let served = 0
  await fuzz(t, { short: 200, long: 4000 }, (prng) => {
    const node = nodeOf(prng)
    const text = prng.chance(0.6) ? forged(cursorFor(node, prng), prng) : cursorFor(node, prng)
    const all = textsOf(node.poll('earliest', ['a', 'b'], { waitMs: 0 }).delivery ?? { messages: [], cursor: '' })
    if (prng.chance(0.5)) node.pass(prng.below(20_000))
    const kept = textsOf(node.poll('earliest', ['a', 'b'], { waitMs: 0 }).delivery ?? { messages: [], cursor: '' })
    const deliveries = chain(node, { cursor: text }, prng)
    if (twin(text) === undefined) must(deliveries.length === 0, 'it should be refused', text)
    const given = deliveries.flatMap(textsOf)
    served += given.length
    must(new Set(given).size === given.length, 'twice', text, given)
    must(
      given.every((each) => kept.includes(each) && all.includes(each)),
      'what is not there',
      text,
      given,
      kept,
    )
    const ahead = seqOf(node, text) > (node.engine.status(node.now).counters.published ?? 0)
    node.publish(message('a', 'next'))
    const last = deliveries.at(-1)?.cursor
    const next = last === undefined ? [] : chain(node, { cursor: last }, prng).flatMap(textsOf)
    // A cursor that claims to have read future messages may miss them.
    if (last !== undefined && !ahead) must(next.join() === 'next', 'the next one is not given', text, next)
    must(node.engine.audit().length === 0, 'broken', node.engine.audit(), text)
    // Tryton's clients are never refused because of their cursor.
    node.effects = []
    must(node.poll({ cursor: text }, ['a'], { waitMs: 0, lenientMs: 5000 }).refusal === undefined, 'refused', text)
  })
  compare(t, served, '>', 0)
})
