// The cases of the Autobahn test suite (fuzzingclient) that concern a server, under its numbers. The suite expects an
// echo. Here a valid publish gets a response, any other text is closed with 4400, and binary with 1003. Sections 12 and
// 13 test compression. Section 9 tests sizes, section 10 fragments.
import { deflateRawSync } from 'node:zlib'
import { test } from 'tap'
import { compressedRsv, deflated } from '../../../../support/inflater.js'
import { NodeClient } from '../../../../support/node-client.js'
import { closing, frame, RawSocket } from '../../../../support/raw-socket.js'
import { poll, publish, startNode } from '../../../../support/test-nodes.js'

const start = '{"type":"publish","id":1,"channel":"a","message":{"t":"'
const end = '"}}'

/** A publish of this many bytes. */
const sized = (bytes: number): string => (start + end).padEnd(bytes)
const holding = (...bytes: number[]): Buffer =>
  Buffer.concat([Buffer.from(start), Buffer.from(bytes), Buffer.from(end)])

const text = frame(1, sized(80))
const [part1, part2, part3] = [sized(90).slice(0, 30), sized(90).slice(30, 60), sized(90).slice(60)]
const first = frame(1, part1, { fin: false })
const middle = frame(0, part2, { fin: false })
const last = frame(0, part3)
const ping = (data = ''): Buffer => frame(9, data)

/** The expected reply: responses to publishes, pongs with these data, and the close code. */
type Expected = { readonly responses?: number; readonly pongs?: readonly string[]; readonly code?: number | null }
type Case = readonly [name: string, bytes: readonly Buffer[], expected: Expected]

const published: Expected = { responses: 1 }
const broken: Expected = { code: 1002 }
const notText: Expected = { code: 1007 }

const framing: readonly Case[] = [
  ['1.1.1 an empty text', [frame(1)], { code: 4400 }],
  ...[125, 126, 127, 128, 65_535, 65_536].map(
    (size, i): Case => [`1.1.${i + 2} a text of ${size} bytes`, [frame(1, sized(size))], published],
  ),
  ...[0, 125, 126, 65_536].map(
    (size): Case => [`1.2 binary of ${size} bytes`, [frame(2, Buffer.alloc(size))], { code: 1003 }],
  ),
  ['2.1 a ping without data', [ping()], { pongs: [''] }],
  ['2.2 a ping with text', [ping('Hello, world!')], { pongs: ['Hello, world!'] }],
  ['2.3 a ping that is no UTF-8', [frame(9, Buffer.from([0, 255, 254, 253]))], { pongs: ['\u0000\xff\xfe\xfd'] }],
  ['2.4 a ping of 125 bytes', [ping('p'.repeat(125))], { pongs: ['p'.repeat(125)] }],
  ['2.5 a ping of 126 bytes', [ping('p'.repeat(126))], broken],
  ['2.7 an unsolicited pong', [frame(10), text], published],
  ['2.8 the same with data', [frame(10, 'unasked'), text], published],
  ['2.9 a pong, then a ping', [frame(10, 'unasked'), ping('x')], { pongs: ['x'] }],
  [
    '2.10 ten pings',
    Array.from({ length: 10 }, (_, i) => ping(`${i}`)),
    { pongs: Array.from({ length: 10 }, (_, i) => `${i}`) },
  ],
  ['3.1 RSV 1', [frame(1, sized(80), { rsv: 1 })], broken],
  ['3.2 RSV 2 behind a good text', [text, frame(1, sized(80), { rsv: 2 }), ping()], { responses: 1, code: 1002 }],
  ['3.5 RSV 5 in binary', [frame(2, 'x', { rsv: 5 })], broken],
  ['3.6 RSV 6 in a ping', [frame(9, 'x', { rsv: 6 })], broken],
  ['3.7 RSV 7 in a close', [frame(8, '', { rsv: 7 })], broken],
  ...[3, 4, 5, 6, 7].map((opcode): Case => [`4.1 opcode ${opcode}`, [frame(opcode)], broken]),
  ...[11, 12, 13, 14, 15].map((opcode): Case => [`4.2 opcode ${opcode}`, [frame(opcode, 'x')], broken]),
  ['no mask', [frame(1, sized(80), { masked: false })], broken],
]

const fragments: readonly Case[] = [
  ['5.1 a ping in two', [frame(9, 'a', { fin: false }), frame(0, 'b')], broken],
  ['5.2 a pong in two', [frame(10, 'a', { fin: false }), frame(0, 'b')], broken],
  ['5.3 a text in fragments', [first, middle, last], published],
  ['5.6 a ping between fragments', [first, ping('x'), middle, last], { responses: 1, pongs: ['x'] }],
  ['5.9 a continuation of nothing, the last', [frame(0, 'x'), text], broken],
  ['5.12 a continuation of nothing, not the last', [frame(0, 'x', { fin: false }), text], broken],
  [
    '5.15 a continuation behind a whole message',
    [first, frame(0, part2 + part3), frame(0, 'x')],
    { responses: 1, code: 1002 },
  ],
  ['5.18 a text within a text', [first, text], broken],
  [
    '5.19 pings between fragments',
    [first, ping('1'), ping('2'), middle, ping('3'), last],
    { responses: 1, pongs: ['1', '2', '3'] },
  ],
  ['10.1.1 a text of 65,536 bytes in 51 fragments', fiftyOne(sized(65_536)), published],
]

function fiftyOne(whole: string): Buffer[] {
  const size = 1300
  const count = Math.ceil(whole.length / size)
  return Array.from({ length: count }, (_, i) =>
    frame(i === 0 ? 1 : 0, whole.slice(i * size, (i + 1) * size), { fin: i === count - 1 }),
  )
}

const valid: readonly (readonly [name: string, ...bytes: number[]])[] = [
  ['6.2 κόσμε', 0xce, 0xba, 0xe1, 0xbd, 0xb9, 0xcf, 0x83, 0xce, 0xbc, 0xce, 0xb5],
  ['6.7.2 U+0080', 0xc2, 0x80],
  ['6.7.3 U+0800', 0xe0, 0xa0, 0x80],
  ['6.7.4 U+10000', 0xf0, 0x90, 0x80, 0x80],
  ['6.9.2 U+07FF', 0xdf, 0xbf],
  ['6.9.3 U+FFFF', 0xef, 0xbf, 0xbf],
  ['6.9.4 U+10FFFF', 0xf4, 0x8f, 0xbf, 0xbf],
  ['6.11.1 U+D7FF', 0xed, 0x9f, 0xbf],
  ['6.11.2 U+E000', 0xee, 0x80, 0x80],
  ['6.11.3 U+FFFD', 0xef, 0xbf, 0xbd],
  ['6.22 U+FFFE', 0xef, 0xbf, 0xbe],
  ['6.23 U+1FFFE', 0xf0, 0x9f, 0xbf, 0xbe],
]

const invalid: readonly (readonly [name: string, ...bytes: number[]])[] = [
  ['6.3 a surrogate in the middle', 0xce, 0xba, 0xed, 0xa0, 0x80, 0x65],
  ['6.6 a sequence cut short', 0xe1, 0xbd],
  ['6.8.1 five bytes', 0xf8, 0x88, 0x80, 0x80, 0x80],
  ['6.8.2 six bytes', 0xfc, 0x84, 0x80, 0x80, 0x80, 0x80],
  ['6.10.1 beyond U+10FFFF', 0xf7, 0xbf, 0xbf, 0xbf],
  ['6.11.5 U+110000', 0xf4, 0x90, 0x80, 0x80],
  ['6.12.1 a continuation alone', 0x80],
  ['6.12.2 the last continuation alone', 0xbf],
  ['6.13.1 starts without continuations', 0xc0, 0x20, 0xdf, 0x20],
  ['6.14.1 one byte missing of two', 0xc0],
  ['6.14.3 one missing of four', 0xf0, 0x80, 0x80],
  ['6.16.1 FE', 0xfe],
  ['6.16.2 FF', 0xff],
  ['6.17.1 an overlong /', 0xc0, 0xaf],
  ['6.17.2 in three bytes', 0xe0, 0x80, 0xaf],
  ['6.17.3 in four', 0xf0, 0x80, 0x80, 0xaf],
  ['6.18.1 the greatest overlong of two', 0xc1, 0xbf],
  ['6.18.2 of three', 0xe0, 0x9f, 0xbf],
  ['6.19.1 an overlong NUL', 0xc0, 0x80],
  ['6.20.1 the surrogate U+D800', 0xed, 0xa0, 0x80],
  ['6.20.7 the surrogate U+DFFF', 0xed, 0xbf, 0xbf],
  ['6.21.1 a pair of them', 0xed, 0xa0, 0x80, 0xed, 0xb0, 0x80],
]

const utf8: readonly Case[] = [
  ...valid.map(([name, ...bytes]): Case => [name, [frame(1, holding(...bytes))], published]),
  ...invalid.map(([name, ...bytes]): Case => [name, [frame(1, holding(...bytes))], notText]),
  [
    '6.4 invalid in the second of three fragments',
    [frame(1, start, { fin: false }), frame(0, Buffer.from([0xf4, 0x90, 0x80, 0x80]), { fin: false }), frame(0, end)],
    notText,
  ],
  [
    '6.2.3 a character over two fragments',
    [
      frame(1, Buffer.concat([Buffer.from(start), Buffer.from([0xce])]), { fin: false }),
      frame(0, Buffer.concat([Buffer.from([0xba]), Buffer.from(end)])),
    ],
    published,
  ],
]

const closes: readonly Case[] = [
  ['7.1.1 a close behind a text', [text, closing(1000)], { responses: 1, code: 1000 }],
  ['7.1.2 two closes', [closing(1000), closing(1000)], { code: 1000 }],
  ['7.1.3 a ping behind a close', [closing(1000), ping('x')], { code: 1000 }],
  ['7.1.4 a text behind a close', [closing(1000), text], { code: 1000 }],
  ['7.1.5 a close within a text', [first, closing(1000), last], { code: 1000 }],
  ['7.3.1 a close without a code', [frame(8)], { code: null }],
  ['7.3.2 with half a code', [frame(8, 'x')], broken],
  ['7.3.4 with a code and a reason', [closing(1000, 'done')], { code: 1000 }],
  ['7.3.5 with a reason of 123 bytes', [closing(1000, 'r'.repeat(123))], { code: 1000 }],
  ['7.3.6 of 124 bytes', [closing(1000, 'r'.repeat(124))], broken],
  ['7.5.1 with a reason that is no UTF-8', [closing(1000, Buffer.from([0xce, 0xba, 0xed, 0xa0, 0x80]))], notText],
  ...[1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 3000, 3999, 4000, 4999].map(
    (code): Case => [`7.7 code ${code}`, [closing(code)], { code }],
  ),
  ...[0, 999, 1004, 1005, 1006, 1016, 1100, 2000, 2999, 5000, 65_535].map(
    (code): Case => [`7.9 code ${code}`, [closing(code)], broken],
  ),
]

const sizes: readonly Case[] = [
  ['9.1.3 a text of a MiB', [frame(1, sized(2 ** 20))], published],
  ['9.1.6 of more than the limit', [frame(1, sized(2 ** 21 + 1))], { code: 1009 }],
  [
    '9.3 fragments of together more than the limit',
    [frame(1, sized(2 ** 20), { fin: false }), frame(0, ' '.repeat(2 ** 20 + 1))],
    { code: 1009 },
  ],
  ['a length of 2^63', [frame(1, '', { length: 2n ** 63n })], { code: 1009 }],
  [
    'more fragments than the limit',
    [first, ...Array.from({ length: 101 }, () => frame(0, '', { fin: false }))],
    { code: 1008 },
  ],
]

const marked = { rsv: compressedRsv }
const compressed = (data: string | Buffer, level?: number): Buffer => frame(1, deflated(data, level), marked)
const blocks = deflated(sized(90))
const firstBlocks = frame(1, blocks.subarray(0, 20), { ...marked, fin: false })
const lastBlocks = frame(0, blocks.subarray(20))

const compression: readonly Case[] = [
  ...[80, 4096, 131_072, 2 ** 21].map(
    (size): Case => [`12.1 a text of ${size} bytes`, [compressed(sized(size))], published],
  ),
  ['a stored block of more than 64 KiB', [compressed(sized(70_000), 0)], published],
  ['a final block', [frame(1, Buffer.concat([deflateRawSync(sized(80)), Buffer.of(0)]), marked)], published],
  ['fragments with a ping between them', [firstBlocks, ping('x'), lastBlocks], { responses: 1, pongs: ['x'] }],
  [
    'plain and compressed texts in turn',
    [firstBlocks, lastBlocks, text, compressed(sized(80)), text],
    { responses: 4 },
  ],
  ['an empty text', [compressed('')], { code: 4400 }],
  ['binary', [frame(2, blocks, marked)], { code: 1003 }],
  ['data that is no DEFLATE', [frame(1, Buffer.of(0xff, 0xff), marked), text, ping()], notText],
  ['a text that is no UTF-8', [compressed(holding(0xc0, 0xaf)), text], notText],
  // This is the second message of RFC 7692, section 7.2.3.2.
  [
    'a reference to an earlier message',
    [text, frame(1, Buffer.from('f200110000', 'hex'), marked)],
    { responses: 1, code: 1007 },
  ],
  ['a text that inflates beyond the limit', [compressed(sized(2 ** 21 + 1)), text], { code: 1009 }],
  ['RSV 4 in a continuation', [firstBlocks, frame(0, blocks.subarray(20), marked)], broken],
  ['RSV 4 in a ping', [frame(9, '', marked)], broken],
  ['RSV 4 in a pong', [frame(10, '', marked)], broken],
  ['a compressed text within a text', [first, compressed(sized(80))], broken],
]

for (const [title, cases] of Object.entries({ framing, fragments, utf8, closes, sizes, compression })) {
  test(`the node passes the Autobahn cases for ${title}`, async (t) => {
    const server = new NodeClient(
      t,
      await startNode(t, { limits: { http: { maxClientFrameBytes: 2 ** 21, maxFragments: 100 } } }),
    )
    for (const [name, bytes, expected] of cases) {
      const whole = Buffer.concat(bytes)
      await t.test(name, async (t) => {
        await check(t, server.port, expected, (socket) => Promise.resolve(socket.write(whole)))
        if (whole.length < 400) await check(t, server.port, expected, (socket) => socket.dribble(whole))
      })
    }
  })
}

test('a publish behind an invalid frame is not stored', async (t) => {
  const node = await startNode(t)
  const server = new NodeClient(t, node)
  // Only now and then does the node read both frames within one time slice.
  for (let round = 0; round < 100; round++)
    for (const invalid of [frame(0, 'x'), frame(1, Buffer.of(0xff))])
      await new RawSocket(server.port).write(Buffer.concat([invalid, text])).closed
  await publish(node, 'a', { isValid: true })
  const { messages } = await poll(node, { channels: ['a'], cursor: 'earliest' })
  t.equal(messages.length, 1)
})

const check = async (
  t: { strictSame(found: unknown, wanted: unknown, message: string): void },
  port: number,
  { responses = 0, pongs = [], code }: Expected,
  send: (socket: RawSocket) => Promise<unknown>,
): Promise<void> => {
  const socket = new RawSocket(port)
  try {
    await send(socket)
    await socket.frame(responses + pongs.length - (code === undefined ? 1 : 0))
    // At the end the server must still respond, and must have sent nothing else.
    if (code === undefined) await socket.write(ping('still there')).frame(responses + pongs.length)
    if (code !== undefined) await closed(socket)
    const of = (opcode: number): Buffer[] =>
      socket.frames.filter((each) => each.opcode === opcode).map(({ data }) => data)
    t.strictSame(
      of(10).map((data) => data.toString('latin1')),
      code === undefined ? [...pongs, 'still there'] : pongs,
      'pongs',
    )
    t.strictSame(of(1).filter((data) => data.includes('"published"')).length, responses, 'responses')
    const [close] = of(8)
    const closeCode = close && (close.length >= 2 ? close.readUInt16BE(0) : null)
    t.strictSame(closeCode, code, 'close')
  } finally {
    socket.close()
  }
}

const closed = async (socket: RawSocket): Promise<void> => {
  for (let i = 0; ; i++) {
    const next = await socket.frame(i)
    if (!next || next.opcode === 8) return
  }
}
