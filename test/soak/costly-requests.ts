// One hostile user with a valid token, as a process of its own. It searches for the requests that hold up a node
// longest, and then sends them without a pause. A request is described by a few genes, which the search changes at
// random.
import { once } from 'node:events'
import { constants, setPriority } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { Prng } from '../../src/tools/verify/prng.js'
import { ask, expectStatus } from '../support/request.js'

const alleles = {
  route: ['poll', 'subscriptions', 'events', 'socket', 'publish', 'batch', 'tryton'],
  /** The channels of `prepare`, names that are new each time, or rooms. */
  names: ['long', 'signals', 'many', 'fresh', 'rooms'],
  channels: [1, 10, 1000],
  patterns: [0, 1, 31],
  subscriptions: [1, 300, 1000],
  from: ['now', 'earliest', 'last', 'last:1000'],
  hasNewTenant: [false, false, false, true],
} as const

export type Genes = { readonly [Gene in keyof typeof alleles]: (typeof alleles)[Gene][number] }

export type Order = { readonly search: number } | { readonly attack: Genes; readonly ms: number }

/** A request, and the longest time for which the node served nobody else meanwhile. */
export interface Found {
  readonly genes: Genes
  readonly stallMs: number
}

const [url = '', token = '', seed = ''] = process.argv.slice(2)
const prng = new Prng(seed)
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
let serial = 0

const nameOf = (kind: Genes['names'], i: number): string => {
  if (kind === 'rooms') return `presence:eve:${serial++}`
  if (kind === 'fresh') return `eve:fresh:${serial++}`
  return kind === 'long' ? `eve:long:${`${i}`.padStart(240, 'a')}` : `eve:${kind}:${kind === 'signals' ? i % 50 : i}`
}

const createInterest = ({ names, channels, patterns }: Genes, count: number) => ({
  channels: range(Math.min(channels, count)).map((i) => nameOf(names, i)),
  ...(patterns > 0 && { patterns: range(patterns).map((i) => `eve:${names}:*${i === 0 ? '' : `aab*aa*${i}`}`) }),
  ...(names === 'rooms' && { member: 'eve' }),
})

/** As many subscriptions as a connection and a body take. */
const createSubscriptions = (genes: Genes) => {
  const count = Math.min(genes.subscriptions, Math.floor(10_000 / (genes.patterns + 1)))
  const each = Math.max(1, Math.floor((genes.names === 'long' ? 2500 : 10_000) / count) - genes.patterns)
  return range(count).map((subscription) => ({ subscription, from: genes.from, ...createInterest(genes, each) }))
}

/** Ignores the response, because the node may refuse any request of this user. */
const post = async (path: string, body: object, ms = 60_000): Promise<void> => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const request = { method: 'POST', headers, body: JSON.stringify(body), signal: AbortSignal.timeout(ms) }
  await fetch(url + path, request)
    .then((response) => response.body?.pipeTo(new WritableStream()))
    .catch(() => {})
}

const streamMs = 400

const send = async (genes: Genes): Promise<void> => {
  const { route, from } = genes
  const path = `/${genes.hasNewTenant ? `db${serial++}` : 'main'}/bus`
  const interest = createInterest(genes, 1000)
  const { channels } = interest
  if (route === 'poll') await post(`${path}/poll`, { ...interest, cursor: from, limit: 1000, timeout: 0 })
  if (route === 'tryton') await post(path, { channels }, streamMs)
  if (route === 'publish') await post(`${path}/publish`, { channels, message: {} })
  if (route === 'batch')
    await post(`${path}/publish`, { messages: channels.map((channel) => ({ channel, message: {} })) })
  if (route === 'subscriptions') await post(`${path}/poll`, { subscriptions: createSubscriptions(genes), timeout: 0 })
  if (route === 'events') await post(`${path}/events`, { subscriptions: createSubscriptions(genes) }, streamMs)
  if (route !== 'socket') return
  const headers = { authorization: `Bearer ${token}` }
  const socket = new WebSocket(`${url.replace('http', 'ws')}${path}/socket`, { headers, perMessageDeflate: false }).on(
    'error',
    () => {},
  )
  if (await once(socket, 'open').catch(() => undefined))
    for (const each of createSubscriptions(genes)) socket.send(JSON.stringify({ type: 'subscribe', ...each }))
  await sleep(streamMs)
  socket.terminate()
}

/** Leaves a message on long names, many channels, and signals that have expired behind a message that has not. */
const prepare = async (): Promise<void> => {
  const publish = (channels: readonly string[], ttl?: number) =>
    post('/main/bus/publish', { messages: channels.map((channel) => ({ channel, ttl, message: {} })) })
  await post('/main/bus/publish', { channels: range(1000).map((i) => nameOf('long', i)), message: {} })
  for (const batch of range(9)) await publish(range(1000).map((i) => nameOf('many', 1000 * batch + i)))
  for (const channel of range(50).map((i) => nameOf('signals', i))) {
    await publish([channel])
    await publish(new Array(999).fill(channel), 0.001)
  }
}

const measure = async (genes: Genes): Promise<Found> => {
  let [isDone, stallMs] = [false, 0]
  const sent = send(genes).then(() => {
    isDone = true
  })
  // The first probe would measure how long this process takes to build its request.
  await sleep(0)
  while (!isDone) {
    const startMs = performance.now()
    await expectStatus(ask(url, 'GET', '/livez'))
    stallMs = Math.max(stallMs, performance.now() - startMs)
  }
  await sent
  return { genes, stallMs }
}

/** Returns the costliest request of each route. Each round changes a third of the genes of the best one so far. */
const search = async (rounds: number): Promise<readonly Found[]> => {
  await prepare()
  const best = new Map<string, Found>()
  for (const _ of range(rounds))
    for (const route of alleles.route) {
      const known = best.get(route)
      const changed = Object.entries(alleles).flatMap(([gene, values]) =>
        known && prng.chance(2 / 3) ? [] : [[gene, prng.pick<unknown>(values)]],
      )
      const found = await measure({ ...known?.genes, ...Object.fromEntries(changed), route })
      if (found.stallMs > (known?.stallMs ?? 0)) best.set(route, found)
    }
  return [...best.values()]
}

const attack = (genes: Genes, untilMs: number): Promise<unknown> =>
  Promise.all(
    range(4).map(async () => {
      while (performance.now() < untilMs) await send(genes)
    }),
  )

// A real attacker has a machine of its own. Here it gets only the CPU time that nothing else needs.
setPriority(constants.priority.PRIORITY_LOW)
process.on('disconnect', () => process.exit(0))
process.on('message', async (order: Order) =>
  process.send?.(
    'search' in order ? await search(order.search) : await attack(order.attack, performance.now() + order.ms),
  ),
)
