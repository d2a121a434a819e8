import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import fc from 'fast-check'
import tap, { type Test, test } from 'tap'
import { decode, encode } from '../../src/backend/wire/codec.js'
import { type Protocols, protocols, unannounced } from '../../src/backend/wire/protocol.js'
import type { Message } from '../../src/core/mesh/message.js'
import { anyMessage } from '../backend/wire/messages.js'
import { type Build, buildOfPrevious, buildOfThis, whyNoPrevious } from '../support/build.js'
import { TestProcesses } from '../support/node-processes.js'
import { ask, hangUp } from '../support/request.js'
import { check, roll } from '../support/rolling-restart.js'
import { until } from '../support/until.js'

// Builds and several processes of them, on a machine that may be busy. They take 25 s on a quiet one.
tap.setTimeout(600_000)

const skip = whyNoPrevious()
const now = buildOfThis(tap)
const previous = skip ? now : buildOfPrevious(tap)

interface Codec {
  readonly encode: (message: Message, protocol: number) => Uint8Array
  readonly decode: (bytes: Uint8Array, protocol: number) => Message | Error
}

/** Undefined in builds without this file. */
const load = async <T>({ folder }: Build, path: string): Promise<T | undefined> => {
  const file = join(folder, 'dist', path)
  return existsSync(file) ? await import(pathToFileURL(file).href) : undefined
}

const spokenBy = async (build: Build): Promise<Protocols> =>
  (await load<{ protocols: Protocols }>(build, 'src/backend/wire/protocol.js'))?.protocols ?? unannounced

/** Encodes with one build and decodes with the other. */
const translate = (t: Test, from: Codec, to: Codec, protocol: number, what: string): void => {
  const rule =
    'who changes a frame raises max in src/backend/wire/protocol.ts, and keeps the old form for who speaks no more'
  const read = (message: Message): void => {
    const bytes = from.encode(message, protocol)
    const read = to.decode(bytes, protocol)
    if (read instanceof Error) throw new Error(`${message.type}, ${what}: ${read.message}; ${rule}`)
    if (Buffer.compare(to.encode(read, protocol), bytes) !== 0) throw new Error(`${message.type}, ${what}; ${rule}`)
  }
  fc.assert(fc.property(anyMessage, read), { numRuns: 300 })
  t.pass(what)
}

test('with the commit before: a protocol in common, and the same frames by it', { skip }, async (t) => {
  const before = await spokenBy(previous)
  const common = Math.min(before.max, protocols.max)
  const told = `${before.min} to ${before.max} before, ${protocols.min} to ${protocols.max} now`
  t.ok(protocols.max >= before.max, `what is spoken is never taken back: ${told}`)
  t.ok(common >= Math.max(before.min, protocols.min), `nodes must be upgraded one by one, so min may not rise: ${told}`)
  const theirs = await load<Codec>(previous, 'src/backend/wire/codec.js')
  if (!theirs) throw new Error('the codec has moved: tell this test where it is')
  const ours: Codec = { encode, decode }
  translate(t, ours, theirs, common, 'of this build as the one before reads it')
  translate(t, theirs, ours, common, 'of the build before as this one reads it')
})

const flags = ['--retention-count', '100000']

const launch = async (t: Test, programs: readonly string[]): Promise<TestProcesses> => {
  const cluster = await TestProcesses.launch(3, flags, programs)
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return cluster
}

const trace = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'

const textsAt = async (url: string): Promise<readonly unknown[]> => {
  const { text } = await ask(url, 'POST', '/main/bus/poll', { channels: ['a'], cursor: 'earliest', timeout: 0 })
  const { messages }: { messages: readonly { readonly traceparent?: string }[] } = JSON.parse(text)
  // Older nodes drop this field.
  return messages.map(({ traceparent, ...rest }) => (traceparent === undefined || traceparent === trace ? rest : {}))
}

test('one node of the commit before and two of this one are a cluster', { skip }, async (t) => {
  const cluster = await launch(t, [previous.program, now.program, now.program])
  for (const [n, url] of cluster.urls.entries()) {
    const reply = await ask(url, 'POST', '/main/bus/publish', {
      channel: 'a',
      message: { n },
      key: `k${n}`,
      traceparent: trace,
    })
    t.match(JSON.parse(reply.text), { copies: 3 }, `published through node ${n + 1}`)
  }
  const again = await ask(cluster.urls[1] ?? '', 'POST', '/main/bus/publish', {
    channel: 'a',
    message: { n: 0 },
    key: 'k0',
  })
  t.match(JSON.parse(again.text), { duplicate: true }, 'keys hold, too')
  const [first, ...others] = await Promise.all(
    cluster.urls.map((url) =>
      until('all are shown', async () => {
        const texts = await textsAt(url)
        return texts.length === 3 ? texts : undefined
      }),
    ),
  )
  for (const other of others) t.same(other, first, 'the same, in the one order')
  // A new node copies what it missed from nodes of either build.
  const [old, , last] = cluster.nodes
  if (!old || !last) return
  await last.stop()
  last.start()
  await cluster.joined()
  t.same(await textsAt(last.url), first, 'a new node that joins')
  await old.stop()
  old.start()
  await cluster.joined()
  t.same(await textsAt(old.url), first, 'an old node that joins')
})

test('upgraded one after the other under load: nothing lost, doubled or out of order, no error', {
  skip,
}, async (t) => {
  const cluster = await launch(t, [previous.program, previous.program, previous.program])
  const course = await roll({
    cluster,
    servers: cluster.urls.slice(0, 1),
    transports: ['poll', 'sse', 'ws'],
    subscribers: 3,
    options: { lookMs: 1000 },
    program: now.program,
  })
  check(t, course)
})

test('a node without a common protocol reports it and does not serve alone', async (t) => {
  const later = buildOfThis(t, (folder) => {
    const file = join(folder, 'src/backend/wire/protocol.ts')
    const text = readFileSync(file, 'utf8')
    const { min, max } = protocols
    const changed = text.replace(`{ min: ${min}, max: ${max} }`, `{ min: ${max + 1}, max: ${max + 2} }`)
    if (changed === text) throw new Error('the range stands elsewhere: tell this test where')
    writeFileSync(file, changed)
  })
  const cluster = await launch(t, [now.program, now.program, now.program])
  const [one, two, three] = cluster.nodes
  if (!one || !two || !three) return
  await three.stop()
  three.program = later.program
  three.start({ CARILLON_BOOTSTRAP_TIMEOUT: '0.05' })
  for (const node of [one, two]) await until('the others go on', () => node.joined(2))
  const seen = await until(
    'it has met both',
    async () => {
      const status = await three.status()
      return status?.refusals?.length === 2 ? status : undefined
    },
    30_000,
  )
  t.match(seen, {
    ready: false,
    state: 'joining',
    refusals: [one, two].map(({ peerPort }) => ({ address: `127.0.0.1:${peerPort}` })),
  })
  t.equal((await ask(three.url, 'GET', '/readyz')).status, 503)
  t.match(three.said, /speaks protocol.*and this node.*peer_rejected/)
  t.match(one.said + two.said, /speaks protocol.*and this node.*peer_rejected/)
  await three.stop()
  three.program = now.program
  three.start()
  await cluster.joined()
  t.pass('the build of the others gets in')
})
