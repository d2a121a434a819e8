// Fills a node with messages, then with users, and then with connections without a token. The kernel's record of its
// peak memory, with its socket buffers, must stay below the container's limit, and no subscriber may lose a message
// without a gap.
import { readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { httpDefaults } from '../../src/server/http/limits.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { compare } from '../support/compare.js'
import { apiKey, ContainerNode, inLanes } from '../support/container-node.js'
import { expectStatus } from '../support/request.js'
import { seed } from '../support/seed.js'
import { until } from '../support/until.js'

const openFiles = Number(/open files\s+(\d+)/.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1])
const maxConnections = Math.min(httpDefaults.maxConnections, openFiles - 1000)

const channelCount = httpDefaults.maxStreamingConnections
/** Messages of different ages lie side by side, so their expiry leaves holes in the node's memory. */
const rules = 'user:*=100000:24h,brief:*=100000:5s,rare:*=100000:24h'
const protectedBytes = 256 * 2 ** 20
const filler = 'x'.repeat(600_000)

/** A subscriber that is offline, and has received all messages of its channel that are numbered below `next`. */
interface Offline {
  readonly channel: string
  readonly next: number
  readonly cursor: string
}

class Load {
  /** How many messages each channel has had. A message's `n` is its number within its channel. */
  readonly published = new Map<string, number>()
  readonly offline: Offline[] = []
  readonly #random = new Prng(`${seed} container`)

  constructor(private readonly node: ContainerNode) {}

  /** Publishes this many MiB. The logarithms of the sizes are spread evenly, from 20 bytes to `largest`. */
  async publish(mib: number, largest: number): Promise<void> {
    const random = this.#random
    for (let done = 0; done < 4 * mib; done++) {
      const messages: object[] = []
      for (let bytes = 0; bytes < 2 ** 18 && messages.length < 1000;) {
        const other = random.below(10) === 0 ? 'rare' : 'brief'
        const prefix = random.below(5) === 0 ? other : 'user'
        const channel = `${prefix}:${random.below(prefix === 'user' ? channelCount : 100)}`
        const text = filler.slice(0, 20 * (largest / 20) ** (random.below(1000) / 1000))
        const n = this.published.get(channel) ?? 0
        this.published.set(channel, n + 1)
        messages.push({ channel, message: { n, text } })
        bytes += text.length + 200
      }
      await this.#post('publish', { messages })
      if (done % 20 === 0) await this.#goOffline(`user:${random.below(channelCount)}`)
    }
  }

  /** Gives a channel more history than a socket's buffer holds. */
  async publishLarge(channel: string): Promise<void> {
    for (let n = 0; n < 100; n++) await this.#post('publish', { channel, message: { text: filler.slice(0, 50_000) } })
  }

  async #goOffline(channel: string): Promise<void> {
    const { cursor } = await this.#post('poll', { channels: [channel], timeout: 0 })
    this.offline.push({ channel, cursor, next: this.published.get(channel) ?? 0 })
  }

  async resume({ channel, cursor, next }: Offline): Promise<'complete' | 'gap' | 'loss'> {
    let expected = next
    for (let page = { cursor, more: true }; page.more;) {
      const { gap, messages, ...rest } = await this.#post('poll', {
        channels: [channel],
        cursor: page.cursor,
        timeout: 0,
      })
      if (gap) return 'gap'
      for (const { message } of messages) {
        if (message.n !== expected) return 'loss'
        expected++
      }
      page = rest
    }
    return expected === (this.published.get(channel) ?? 0) ? 'complete' : 'loss'
  }

  /** Repeats a request that the node has shed, and has therefore not stored. */
  async #post(action: 'publish' | 'poll', body: object) {
    const reply = await until(`a ${action} is accepted`, async () => {
      const each = await this.node.post(apiKey, action, body)
      return (each.status !== 503 || each.text.includes('"outcome"')) && each
    })
    return JSON.parse((await expectStatus(reply)).text)
  }
}

/** A connected user. `next` stops rising at the first message that is missing or out of order. */
class User {
  #unread = ''

  constructor(
    readonly socket: Socket,
    readonly channel: string,
    public next: number,
  ) {
    socket.on('data', (text: string) => {
      const all = this.#unread + text
      for (const [, n] of all.matchAll(/"n":(\d+),/g)) {
        if (Number(n) === this.next) this.next++
      }
      this.#unread = all.slice(-16)
    })
  }
}

const fill = async (t: Test, mib: number, hasTls: boolean): Promise<void> => {
  const node = await ContainerNode.start(t, { mib, hasTls, flags: ['--channel-retention', rules] })
  const load = new Load(node)
  // The kernel records no peak of the socket buffers, so they are sampled.
  let sampledMib = 0
  const sample = (): void => {
    sampledMib = Math.max(sampledMib, Math.ceil(node.usedMib))
  }
  const checkPeak = async (phase: string): Promise<void> => {
    const { gauges, counters } = await node.status()
    const retained = `${gauges['retained_messages']} messages of ${Math.round(Number(gauges['retained_bytes']) / 2 ** 20)} MiB`
    sample()
    const peaks = `peak ${node.peakMib} MiB, ${sampledMib} MiB with socket buffers`
    t.comment(`${phase}: ${peaks}, ${retained}, ${counters['http_connections']} connections`)
    compare(t, Math.max(node.peakMib, sampledMib), '<', 0.9 * mib, `the peak with ${phase}`)
    // A smaller container cannot hold that much beside all its users.
    if (mib >= 1024) compare(t, Number(gauges['max_retained_bytes']), '>=', protectedBytes, 'the protected retention')
  }

  // Small messages fill the record tables, and larger ones then leave those tables partly empty.
  await load.publish(mib / 2, 200)
  await load.publish(mib / 2, filler.length)
  await load.publish(mib / 2, 5000)
  await checkPeak('messages')

  const users: User[] = []
  let refused = 0
  await inLanes(channelCount, 32, async (n) => {
    if (refused > 200) return
    const channel = `user:${n}`
    const socket = await node.subscribe(`${n}`, [channel])
    if (socket) users.push(new User(socket, channel, load.published.get(channel) ?? 0))
    else refused++
  })
  await load.publish(mib / 4, 100_000)
  await checkPeak(`${users.length} users`)
  compare(t, users.length, '>=', (await node.status()).capacity?.users ?? 1, 'the announced users fit')

  const strangers = {
    'idle connections': () => node.openIdle(),
    'stalled heads': () => node.openStalledHead(),
    ...(hasTls && { 'stalled handshakes': () => node.openStalledHandshake() }),
    'silent connections': () => node.openSilent(),
  }
  // Handshakes are slow, so a flood with TLS ends when it could have filled half of the container.
  const count = Math.min(maxConnections - users.length, hasTls ? 8 * mib : maxConnections)
  for (const [kind, open] of Object.entries(strangers)) {
    const sockets: Socket[] = []
    const flood = inLanes(count, 32, async () => sockets.push(await open()))
    await Promise.all([flood, load.publish(mib / 64, 5000)])
    await sleep(1000)
    await checkPeak(kind)
    for (const socket of sockets) socket.destroy()
  }

  await load.publishLarge('rare:large')
  const nonReaders = {
    'strangers that do not read': () => node.openUnread(2000),
    'strangers that do not read a last response': () => node.openUnread(20, { closes: true }),
    'one user who does not read': () => node.openUnreadHistory('eve', 'rare:large'),
    'many users who do not read': (n: number) => node.openUnreadHistory(`reader ${n}`, 'rare:large'),
  }
  for (const [kind, open] of Object.entries(nonReaders)) {
    const sockets: Socket[] = []
    const flood = inLanes(800, 32, async (n) => {
      sockets.push(await open(n))
      if (n % 40 === 0) sample()
    })
    await Promise.all([flood, load.publish(mib / 64, 5000)])
    await sleep(1000)
    await checkPeak(kind)
    for (const socket of sockets) socket.destroy()
  }

  t.equal(users.filter(({ socket }) => socket.destroyed).length, 0, 'no user has lost its connection')
  const hasAll = ({ channel, next }: User): boolean => next === (load.published.get(channel) ?? 0)
  await until('the connected users have all messages', () => users.every(hasAll))
  const outcomes = new Set<string>()
  for (const each of load.offline) outcomes.add(await load.resume(each))
  t.strictSame([...outcomes].sort(), ['complete', 'gap'], 'a subscriber that resumes gets all messages, or a gap')
  await checkPeak('resumed subscribers')
}

/** The limit of the Compose file, and the least that the sizing guide allows. */
const sizes = [1024, 512]
for (const mib of sizes) {
  for (const hasTls of [false, true])
    test(`a node stays within ${mib} MiB ${hasTls ? 'with' : 'without'} TLS`, (t) => fill(t, mib, hasTls))
}

test("one user's channels and idempotency keys evict none of a backend's messages", async (t) => {
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: false, flags: ['--channel-retention', rules] })
  const limitMib = async (): Promise<number> => Number((await node.status()).gauges['max_retained_bytes']) / 2 ** 20
  await new Load(node).publish(700, 5000)
  await sleep(1000)
  const beforeMib = await limitMib()

  // The messages expire immediately, so that only their channels and keys remain.
  let lowestMib = beforeMib
  for (let batch = 0; batch < 400; batch++) {
    const names = Array.from({ length: 1000 }, (_, n) => `eve:${batch}:${n}`)
    const messages = names.map((name) => ({ channel: name, key: name, message: {}, ttl: 0.001 }))
    await node.post('eve', 'publish', { messages })
    if (batch % 10 === 0) lowestMib = Math.min(lowestMib, await limitMib())
  }
  t.comment(`the retention limit was ${Math.round(beforeMib)} MiB, and at least ${Math.round(lowestMib)} MiB`)
  compare(t, lowestMib, '>', beforeMib * 0.98, 'the retention limit stays')
  compare(t, node.peakMib, '<', 0.9 * 1024, 'the peak')
})
