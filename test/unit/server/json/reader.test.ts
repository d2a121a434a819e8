import { inspect, isDeepStrictEqual } from 'node:util'
import { test } from 'tap'
import { JsonReader } from '../../../../src/server/json/reader.js'
import { shared } from '../../../../src/server/json/string-end.js'
import { NodeError } from '../../../../src/shared/errors.js'
import { fc } from '../../../support/seed.js'

const maxDepth = 64
const limits = { maxJsonDepth: maxDepth, maxJsonValues: 2 ** 30 }
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** A simple reference: parses everything and counts the levels afterwards. */
const parsed = (bytes: Uint8Array): unknown => {
  const value: unknown = JSON.parse(decoder.decode(bytes))
  if (depthOf(value) > maxDepth) throw new Error('too deep')
  return value
}

const depthOf = (value: unknown): number =>
  typeof value === 'object' && value !== null ? 1 + Math.max(0, ...Object.values(value).map(depthOf)) : 0

/** Builds a value by the reader itself, so that each of its steps is compared. */
const built = (reader: JsonReader): unknown => {
  switch (reader.kind) {
    case 'object': {
      const members: [string, unknown][] = []
      reader.open()
      while (reader.nextMember()) {
        const key = reader.key()
        if (!reader.keyIs(key) && /^[ -~]*$/.test(key)) throw new Error(`keyIs denies ${key}`)
        members.push([key, built(reader)])
      }
      return Object.fromEntries(members)
    }
    case 'array': {
      const items: unknown[] = []
      reader.open()
      while (reader.nextItem()) items.push(built(reader))
      return items
    }
    case 'string':
      return reader.string()
    case 'number':
      return reader.number()
    default: {
      const from = reader.at
      reader.skip()
      return JSON.parse(reader.copy(from, reader.at))
    }
  }
}

type Begin = (bytes: Buffer) => JsonReader

const begin: Begin = (bytes) => new JsonReader(bytes, limits)

/** Places the text somewhere in a read buffer, between other bytes. */
const beginShared: Begin = (bytes) => {
  const from = bytes.length % 23
  shared.fill('"', 0, from + bytes.length + 20)
  bytes.copy(shared, from)
  const to = from + bytes.length
  return new JsonReader(shared, limits, from, to)
}

const scanned = (bytes: Buffer, by = begin): unknown => {
  const reader = by(bytes)
  const value = built(reader)
  reader.end()
  return value
}

const skipped = (bytes: Buffer): string => {
  const reader = begin(bytes)
  const from = reader.at
  reader.skip()
  const text = bytes.toString('utf8', from, reader.at)
  reader.end()
  return text
}

type Result = { readonly value: unknown } | 'refused'

const attempt = (read: () => unknown): Result => {
  try {
    return { value: read() }
  } catch (error) {
    if (error instanceof NodeError && error.code !== 'bad_json') throw error
    return 'refused'
  }
}

const padding = fc.stringMatching(/^[ \t\r\n]{0,3}$/)

const texts = fc
  .tuple(padding, fc.json({ maxDepth: 5, stringUnit: 'binary' }), padding, fc.nat(3))
  .map(([before, text, after, indent]) => before + JSON.stringify(JSON.parse(text), null, indent) + after)

/** A JSON text with some bytes changed, added or removed. Most are invalid. */
const broken = fc
  .tuple(
    texts,
    fc.array(
      fc.tuple(fc.nat(), fc.constantFrom(...'{}[]",:\\u0-.eE1tfn \u0000\u001f\u0080\u00c0\u00ed\u00ff'), fc.nat(2)),
      { maxLength: 4 },
    ),
  )
  .map(([text, edits]) => {
    const bytes = [...Buffer.from(text)]
    for (const [at, character, kind] of edits) {
      bytes.splice(at % (bytes.length + 1), kind === 0 ? 0 : 1, ...(kind === 2 ? [] : [character.charCodeAt(0)]))
    }
    return Buffer.from(bytes)
  })

const alike = (bytes: Buffer): void => {
  const expected = attempt(() => parsed(bytes))
  const result = attempt(() => scanned(bytes))
  if (!isDeepStrictEqual(result, expected)) throw new Error(`${inspect(result)} is not ${inspect(expected)}`)
  const shared = attempt(() => scanned(bytes, beginShared))
  if (!isDeepStrictEqual(shared, expected)) throw new Error(`${inspect(shared)} is not ${inspect(expected)}, shared`)
  const passed = attempt(() => skipped(bytes))
  if ((passed === 'refused') !== (expected === 'refused')) throw new Error('skip differs')
}

test('accepts and refuses the same texts as JSON.parse', async (t) => {
  await fc.assert(
    fc.property(texts, (text) => alike(Buffer.from(text))),
    { numRuns: 2000 },
  )
  await fc.assert(fc.property(broken, alike), { numRuns: 5000 })
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 12 }), (bytes) => alike(Buffer.from(bytes))),
    { numRuns: 3000 },
  )
  t.pass('in 10,000 texts')
})

test('edge cases are accepted or refused as by JSON.parse', (t) => {
  const nested = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels)
  const objects = (levels: number): string => `${'{"a":'.repeat(levels)}1${'}'.repeat(levels)}`
  // biome-ignore format: a list of words reads better than a column
  const cases: readonly (string | readonly number[])[] = [
    '', ' ', 'nul', 'nulll', 'true false', '{"a":1,}', '[1,]', '[,1]', '{,}', '{"a"}', '{"a":}', '{1:2}', "{'a':1}",
    '01', '-', '-0', '1.', '.5', '+1', '1e', '1e+', '1e400', '-1e-400', '9007199254740993', 'NaN', 'Infinity', '0x10',
    '"\\x"', '"\\u12"', '"\\u12g4"', '"\\ud800"', '"\\ud83d\\ude00"', '"\u007f"', '"\t"', '"', '"\\', '"\\"',
    '\ufeff{}', '{}\u0000', '[1]]', '{"a":1,"a":2}', '{"__proto__":1}', '/**/{}', nested(64), nested(65), nested(100_000),
    objects(64), objects(65),
    [0x22, 0xc0, 0xaf, 0x22], [0x22, 0xed, 0xa0, 0x80, 0x22], [0x22, 0xf4, 0x90, 0x80, 0x80, 0x22], [0x22, 0xff, 0x22],
    [0xef, 0xbb, 0xbf, 0x7b, 0x7d], [0xff, 0xfe, 0x7b, 0x00, 0x7d, 0x00],
  ]
  for (const each of cases) {
    t.doesNotThrow(() => alike(Buffer.from(each as string)), JSON.stringify(each).slice(0, 60))
  }
  t.end()
})

test('a key counts in any spelling, and values keep their bytes', (t) => {
  const bytes = Buffer.from('{ "\\u006dessage_id" : 1.50 , "b":[ 1 ]}')
  const reader = new JsonReader(bytes, limits)
  reader.open()
  t.ok(reader.nextMember())
  t.ok(reader.keyIs('message_id'))
  t.equal(reader.from, 2)
  const from = reader.at
  reader.skip()
  t.equal(bytes.toString('utf8', from, reader.at), '1.50')
  t.ok(reader.nextMember())
  t.notOk(reader.keyIs('a'))
  t.ok(reader.keyIs('b'))
  reader.skip()
  t.notOk(reader.nextMember())
  reader.end()
  t.end()
})

test('every byte, at every place of a long string, counts as it does for JSON.parse', (t) => {
  const wrong: string[] = []
  for (let at = 250; at < 267; at++) {
    for (let byte = 0; byte < 256; byte++) {
      const bytes = Buffer.alloc(302, 'x')
      bytes[0] = 0x22
      bytes[at] = byte
      bytes[301] = 0x22
      try {
        alike(bytes)
      } catch (error) {
        wrong.push(`${at} ${byte}: ${error}`)
      }
    }
  }
  t.strictSame(wrong, [])
  t.end()
})

/** The earliest position of an error among all ways to read the text. */
const complaint = (bytes: Buffer, by: Begin): string => {
  try {
    scanned(bytes, by)
    return ''
  } catch (error) {
    return (error as Error).message
  }
}

test('a long string with escapes or invalid characters is read as by JSON.parse, wherever it is cut off', (t) => {
  const wrong: string[] = []
  // biome-ignore format: a list of words reads better than a column
  const pieces = ['\\\\', '\\"', '\\n', '\\u00e9', '\\ud83d\\ude00', '\\u12g4', '\\x', 'é', '😀', '\u0001', '\n', '"']
  const broken = [[0xe9], [0xf0, 0x9f, 0x98], [0x80], [0xed, 0xa0, 0x80]].map((list) => Buffer.from(list))
  for (const piece of [...pieces.map((each) => Buffer.from(each)), ...broken])
    for (let before = 60; before < 82; before++)
      for (let length = before; length <= before + 40; length++) {
        const whole = Buffer.concat([
          Buffer.alloc(before, 'x').fill('"', 0, 1),
          piece,
          Buffer.from(`${'y'.repeat(18)}"`),
        ])
        const bytes = whole.subarray(0, length)
        try {
          alike(bytes)
        } catch (error) {
          wrong.push(`${piece} after ${before} of ${length}: ${error}`)
        }
        if (complaint(bytes, begin) !== complaint(bytes, beginShared)) wrong.push(`${piece} ${before} ${length}`)
      }
  t.strictSame(wrong, [])
  t.end()
})

test('reports the byte at which a text is invalid', (t) => {
  const long = 'x'.repeat(5000)
  for (const [text, told] of [
    [`{"a":"${long}\u0001"}`, 'has a syntax error at byte 5006'],
    [`{"a":"${long}\\x"}`, 'has a syntax error at byte 5007'],
    [`{"a":"${long}\\u12"}`, 'has a syntax error at byte 5010'],
    [`{"a":"${long}"]`, 'has a syntax error at byte 5007'],
    [`{"a":"${long}é"]`, 'has a syntax error at byte 5009'],
    [`{"a":"${long}`, 'ends too early'],
    [`{"a":tru${long}`, 'has a syntax error at byte 8'],
  ] as const) {
    for (const by of [begin, beginShared])
      t.equal(complaint(Buffer.from(text), by), `the body is not JSON: it ${told}`, text.slice(-8))
  }
  const latin = Buffer.from(`{"a":"${long}é"}`, 'latin1')
  for (const by of [begin, beginShared]) t.equal(complaint(latin, by), 'the body is not UTF-8')
  t.end()
})

test('a value is extracted unchanged, however much of the request surrounds it', (t) => {
  const large = `{"a":"${'x'.repeat(5000)}"}`
  for (const [before, after] of [
    ['', ''],
    ['y'.repeat(100), ' '.repeat(50)],
    ['y'.repeat(6000), ''],
    ['', ' '.repeat(6000)],
  ]) {
    const bytes = Buffer.from(`${before}${large}${after}`)
    const reader = new JsonReader(bytes, limits, before?.length)
    const from = reader.at
    reader.skip()
    t.equal(reader.copy(from, reader.at), large)
    reader.end()
  }
  t.end()
})

test('white space may precede the value', (t) => {
  t.strictSame(built(new JsonReader(Buffer.from(' \n[1]'), limits)), [1])
  t.end()
})

test('values and escapes count towards the limit on values', (t) => {
  const skip = (text: string): void => new JsonReader(Buffer.from(text), { ...limits, maxJsonValues: 2 }).skip()
  for (const text of ['[1,2]', '"\\n\\n"']) t.doesNotThrow(() => skip(text), text)
  for (const text of ['[1,2,3]', '"\\n\\n\\n"']) t.throws(() => skip(text), { code: 'too_large' }, text)
  t.end()
})

test('a string with invalid UTF-8 is refused as soon as it is decoded', (t) => {
  t.throws(() => new JsonReader(Buffer.from([0x22, 0xff, 0x22]), limits).string(), { code: 'bad_json' })
  t.end()
})

test('a key equals only the name that it spells, with or without escapes', (t) => {
  const spells = (key: string): boolean => {
    const reader = new JsonReader(Buffer.from(`{"${key}":1}`), limits)
    reader.open()
    return reader.nextMember() && reader.keyIs('ab')
  }
  const keys = ['ab', '\\u0061b', 'a\\u0062', 'abc', 'a', 'ac', '\\u0061c', '\\u0061bc', '\\n0061b']
  t.strictSame(keys.filter(spells), keys.slice(0, 3))
  t.end()
})
