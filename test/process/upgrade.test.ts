import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import tap, { type Test, test } from 'tap'
import { type Protocols, protocols } from '../../src/server/cluster/wire/versions.js'
import { ProcessCluster } from '../support/node-processes.js'
import { carillon, fromRoot } from '../support/paths.js'
import { ask, hangUp } from '../support/request.js'
import { check, roll } from '../support/rolling-restart.js'
import { until } from '../support/until.js'

/** Returns the command line of a copy of this build in which a text is replaced. */
const buildEdited = (from: string, to: string): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  tap.teardown(() => rmSync(folder, { recursive: true, force: true }))
  symlinkSync(fromRoot('node_modules'), join(folder, 'node_modules'))
  for (const path of ['package.json', 'dist/bin', 'dist/bench', 'dist/src'])
    cpSync(fromRoot(path), join(folder, path), { recursive: true })
  // The executable has its own copy of the module.
  const files = readdirSync(join(folder, 'dist'), { recursive: true, encoding: 'utf8' })
    .map((name) => join(folder, 'dist', name))
    .filter((file) => file.endsWith('.js') && readFileSync(file, 'utf8').includes(from))
  if (files.length === 0) throw new Error(`${from} is no longer in the build`)
  for (const file of files) writeFileSync(file, readFileSync(file, 'utf8').replace(from, to))
  return join(folder, 'dist/bin/carillon.js')
}

const declare = ({ min, max }: Protocols): string => `protocols = { min: ${min}, max: ${max} }`

/** Returns the command line of a copy of this build that announces other protocols. */
const buildWith = (range: Protocols): string => buildEdited(declare(protocols), declare(range))

/** The upgrade goes from this build to a later one. test/soak/upgrade.test.ts starts from a real earlier build. */
const older = carillon
const newer = buildWith({ min: protocols.max, max: protocols.max + 1 })

const flags = ['--retention-count', '100000']

const launch = async (t: Test, programs: readonly string[]): Promise<ProcessCluster> => {
  const cluster = await ProcessCluster.launch(3, flags, programs)
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return cluster
}

const trace = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'

const textsAt = async (url: string): Promise<readonly unknown[]> => {
  const { text } = await ask(url, 'POST', '/main/bus/poll', { channels: ['a'], cursor: 'earliest', timeout: 0 })
  return JSON.parse(text).messages
}

test('one older node and two newer ones are a cluster', async (t) => {
  const cluster = await launch(t, [older, newer, newer])
  for (const [n, url] of cluster.urls.entries()) {
    const reply = await ask(url, 'POST', '/main/bus/publish', {
      channel: 'a',
      message: { n },
      key: `k${n}`,
      traceparent: trace,
    })
    t.match(JSON.parse(reply.text), { replicas: 3 }, `published through node ${n + 1}`)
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
  for (const other of others) t.strictSame(other, first, 'the same, in the one order')
  // A new node copies what it missed from nodes of either build.
  const [old, , last] = cluster.nodes
  if (!old || !last) return
  await last.stop()
  last.start()
  await cluster.joined()
  t.strictSame(await textsAt(last.url), first, 'a new node that joins')
  await old.stop()
  old.start()
  await cluster.joined()
  t.strictSame(await textsAt(old.url), first, 'an old node that joins')
})

test('a rolling upgrade under load loses, repeats and reorders nothing, and causes no error', async (t) => {
  const cluster = await launch(t, [older, older, older])
  const course = await roll({
    cluster,
    servers: cluster.urls.slice(0, 1),
    transports: ['poll', 'sse', 'ws'],
    subscribers: 3,
    options: { pingIntervalMs: 1000 },
    program: newer,
  })
  check(t, course)
})

test('a node without a common protocol reports it and does not serve alone', async (t) => {
  const later = buildWith({ min: protocols.max + 1, max: protocols.max + 2 })
  const cluster = await launch(t, [carillon, carillon, carillon])
  const [one, two, three] = cluster.nodes
  if (!one || !two || !three) return
  await three.stop()
  three.program = later
  three.start()
  for (const node of [one, two]) await until('the others go on', () => node.joined(2))
  const seen = await until('it has met both', async () => {
    const status = await three.status()
    return status?.refusals?.length === 2 ? status : undefined
  })
  t.match(seen, {
    ready: false,
    state: 'joining',
    refusals: [one, two].map(({ peerPort }) => ({ address: `127.0.0.1:${peerPort}` })),
  })
  t.equal((await ask(three.url, 'GET', '/readyz')).status, 503)
  t.match(three.said, /speaks protocol.*and this node.*peer_rejected/)
  t.match(one.said + two.said, /speaks protocol.*and this node.*peer_rejected/)
  await three.stop()
  three.program = carillon
  three.start()
  await cluster.joined()
  t.pass('the build of the others gets in')
})

test('a node whose frames have changed without a new protocol number does not serve alone', async (t) => {
  const cluster = await launch(t, [carillon, carillon, carillon])
  const [one, two, three] = cluster.nodes
  if (!one || !two || !three) return
  await three.stop()
  three.program = buildEdited('  uptime_seconds: count,\n', '')
  three.start()
  // By now, a node that had found nobody would have founded a cluster.
  const uptimeOf = async () => (await three.status())?.members.find(({ self }) => self)?.uptime_seconds ?? 0
  await until('it has run for a while', async () => (await uptimeOf()) > 3)
  const readiness = await ask(three.url, 'GET', '/readyz')
  t.equal(readiness.status, 503)
  t.match(readiness.text, /protocol error.*versions/)
  t.equal((await ask(three.url, 'POST', '/main/bus/publish', { channel: 'a', message: {} })).status, 503)
  for (const { url } of [one, two]) t.equal((await ask(url, 'GET', '/readyz')).status, 200)
})
