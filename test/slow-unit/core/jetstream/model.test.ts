import { test } from 'tap'
import { maxUnpagedBytes } from '../../../../src/core/jetstream/reader.js'
import type { Owned } from '../../../../src/core/log/record.js'
import type { Delivery } from '../../../../src/core/step.js'
import type { FakeStream } from '../../../scenarios/support/fake-jetstream.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { asRead } from '../../../support/byte-slices.js'
import { fc } from '../../../support/seed.js'
import { message, textsOf } from '../../../support/single-node.js'

interface Published {
  readonly stream: FakeStream
  readonly channel: string
  readonly text: number
}

/**
 * A simple model of what nodes show: every message ever stored, in order, stream after stream. It leaves out messages
 * that repeat the key of one that their sender had not seen.
 */
class Truth {
  readonly all: Published[] = []
  /** If the log has evicted the first message with a key, subscribers may get a repetition of it. */
  readonly repeats = new Set<number>()
  isForgetful = false
  readonly #keys = new Map<FakeStream, Map<string, number>>()

  store(stream: FakeStream, seq: number, seen: number, messages: readonly Owned[]): void {
    const keys = this.#keys.get(stream) ?? new Map<string, number>()
    this.#keys.set(stream, keys)
    for (const { channel, tail, dedupKey } of messages) {
      const key = dedupKey?.key
      const text = Number(/\d+/.exec(tail)?.[0])
      if (key !== undefined && (keys.get(key) ?? 0) > seen) this.repeats.add(text)
      else this.all.push({ stream, channel, text })
      if (key !== undefined && !this.repeats.has(text)) keys.set(key, seq)
    }
  }
}

/** Follows its channels over any nodes and checks the answers. */
class Follower {
  cursor = ''
  /** Up to this position, it has read all messages of its channels, or was told of a gap. */
  #at = 0
  #isFree = false
  wrong: string | undefined

  constructor(
    readonly truth: Truth,
    readonly channels: readonly string[],
  ) {}

  take(delivery: Delivery): void {
    this.cursor = delivery.cursor
    if (delivery.gap) this.#isFree = true
    // The next messages belong to another stream, or to one whose end this node has not noticed.
    if (delivery.gap?.reason === 'unknown_cursor') this.#at = 0
    const texts = textsOf(delivery)
    for (const text of texts) this.#take(Number(text))
    // A gap covers everything that the answer covers, which may be more than its messages.
    const isLast = delivery.messages.at(-1)?.id === delivery.cursor
    if (isLast && texts.some((text) => !this.truth.repeats.has(Number(text)))) this.#isFree = false
  }

  #take(text: number): void {
    const { all } = this.truth
    const isMine = ({ channel }: Published): boolean => this.channels.includes(channel)
    // A publish under way while a stream is deleted may be stored in the next stream as well.
    const isIt = (each: Published): boolean => each.text === text && isMine(each)
    const places = all.flatMap((told, i) => (isIt(told) ? [i] : []))
    const next = all.findIndex((told, i) => i >= this.#at && isMine(told))
    const found = (this.#isFree ? places.at(-1) : places.find((i) => i >= this.#at)) ?? places[0] ?? -1
    if (found < 0 && this.truth.isForgetful && this.truth.repeats.has(text)) return
    if (found < 0) this.wrong ??= `${text} is a phantom`
    else if (found < this.#at) this.wrong ??= `${text} comes again`
    else if (found !== next && !this.#isFree) this.wrong ??= `${text} comes instead of ${all[next]?.text}`
    this.#at = found + 1
  }

  /** The final check, after the subscriber has read everything. */
  end(): void {
    const missed = this.truth.all.find(({ channel }, i) => i >= this.#at && this.channels.includes(channel))
    if (missed && !this.#isFree) this.wrong ??= `${missed.text} never came`
  }
}

/** Some texts are long. */
const spelled = (n: number): number | string => (n % 3 === 0 ? String(n).padStart(3000, '0') : n)

type Move =
  | {
      readonly type: 'publish'
      readonly node: number
      readonly channels: string[]
      readonly key: number
      readonly outcomeIndex: number
    }
  | { readonly type: 'read'; readonly node: number; readonly who: number; readonly limit: number }
  | { readonly type: 'listen'; readonly node: number; readonly count: number }
  | { readonly type: 'lose' | 'cut' | 'restart' | 'break'; readonly node: number }
  | { readonly type: 'purge' | 'remove'; readonly share: number }
  | { readonly type: 'replace' }
  | { readonly type: 'pass'; readonly ms: number }

const nodes = 3
const node = fc.nat(nodes - 1)
const channel = fc.constantFrom('a', 'b', 'c')
const rare = (type: 'lose' | 'cut' | 'restart' | 'break') => ({
  weight: 1,
  arbitrary: fc.record({ type: fc.constant(type), node }),
})
const moves: fc.Arbitrary<readonly Move[]> = fc.array(
  fc.oneof(
    {
      weight: 10,
      arbitrary: fc.record({
        type: fc.constant('publish' as const),
        node,
        channels: fc.array(channel, { minLength: 1, maxLength: 3 }),
        key: fc.nat(12),
        outcomeIndex: fc.nat(9),
      }),
    },
    {
      weight: 8,
      arbitrary: fc.record({
        type: fc.constant('read' as const),
        node,
        who: fc.nat(3),
        limit: fc.integer({ min: 1, max: 6 }),
      }),
    },
    {
      weight: 8,
      arbitrary: fc.record({ type: fc.constant('listen' as const), node, count: fc.integer({ min: 1, max: 6 }) }),
    },
    { weight: 3, arbitrary: fc.record({ type: fc.constant('pass' as const), ms: fc.integer({ min: 1, max: 3000 }) }) },
    rare('lose'),
    rare('cut'),
    rare('restart'),
    rare('break'),
    {
      weight: 1,
      arbitrary: fc.record({ type: fc.constantFrom('purge' as const, 'remove' as const), share: fc.nat(100) }),
    },
    { weight: 1, arbitrary: fc.record({ type: fc.constant('replace' as const) }) },
  ),
  { maxLength: 90 },
)

/** Runs a random series of moves on a site and compares it with the model. */
class Play {
  readonly site = new ScriptedJetStreamCluster()
  readonly truth = new Truth()
  readonly jetStreamNodes: JetStreamNode[] = []
  readonly followers: Follower[]
  readonly #options: { readonly retentionCount: number }
  /** For each publisher, its texts and the expected results. */
  readonly #published: {
    readonly jetStreamNode: JetStreamNode
    readonly publisher: object
    readonly messages: readonly Owned[]
  }[] = []
  #text = 0

  /** `hasStream`: the stream exists before the subscribers get their first cursors. */
  constructor(retentionCount: number, hasStream: boolean, messageBytes: number) {
    this.site.log.messageBytes = messageBytes
    if (hasStream) this.site.log.stream('main')
    this.#options = { retentionCount }
    for (let i = 0; i < nodes; i++) this.jetStreamNodes.push(this.#jetStreamNode(i))
    this.site.pass(100)
    const wishes = [['a'], ['a', 'b'], ['c'], ['a', 'b', 'c']]
    this.followers = wishes.map((channels) => new Follower(this.truth, channels))
    for (const follower of this.followers) {
      const delivery = this.jetStreamNodes[0]?.readPage('earliest', follower.channels)
      if (delivery) follower.take(delivery)
    }
    this.#watch()
  }

  #jetStreamNode(index: number): JetStreamNode {
    const jetStreamNode = this.site.add(`node-${index}-${this.#text}`, this.#options)
    jetStreamNode.poll('now', ['a'])
    return jetStreamNode
  }

  /** Records each stored message, whichever stream stores it. */
  #watch(): void {
    const { log } = this.site
    const stream = log.stream('main')
    const store = stream.store.bind(stream)
    stream.store = (id, wall, duplicateMs, message) => {
      const stored = store(id, wall, duplicateMs, message)
      if (!stored.duplicate && message.batch)
        this.truth.store(stream, stored.seq, message.batch.seen, message.batch.messages)
      return stored
    }
  }

  make(move: Move): void {
    const { site } = this
    const { log } = site
    const jetStreamNode = 'node' in move ? this.jetStreamNodes[move.node] : undefined
    switch (move.type) {
      case 'publish':
        if (jetStreamNode) this.#publish(jetStreamNode, move)
        break
      case 'read':
        if (jetStreamNode) this.#read(jetStreamNode, this.followers[move.who], move.limit)
        break
      case 'listen':
        jetStreamNode?.receiveEvents(move.count)
        break
      case 'pass':
        site.pass(move.ms)
        break
      case 'lose':
        jetStreamNode?.link.events.splice(0, 1)
        break
      case 'break':
        for (const [tenant, { epoch }] of jetStreamNode?.link.readings ?? [])
          jetStreamNode?.step({ type: 'log', event: { type: 'broken', tenant, epoch, reason: 'it broke' } })
        break
      case 'cut':
        if (jetStreamNode?.link.connected) jetStreamNode.cut()
        else jetStreamNode?.heal()
        break
      case 'restart':
        if (!jetStreamNode) break
        site.nodes.splice(site.nodes.indexOf(jetStreamNode), 1)
        this.jetStreamNodes[this.jetStreamNodes.indexOf(jetStreamNode)] = this.#jetStreamNode(
          this.jetStreamNodes.indexOf(jetStreamNode),
        )
        break
      case 'purge':
        log.stream('main').purge(Math.floor((log.stream('main').last * move.share) / 100))
        this.truth.isForgetful = true
        break
      case 'remove':
        log.stream('main').remove(Math.floor((log.stream('main').last * move.share) / 100))
        this.truth.isForgetful = true
        break
      case 'replace':
        log.drop(
          'main',
          site.nodes.map(({ link }) => link),
        )
        this.#watch()
        this.truth.isForgetful = true
        break
      default:
        throw new Error(`unknown move ${move satisfies never}`)
    }
  }

  #publish(jetStreamNode: JetStreamNode, { channels, key, outcomeIndex }: Extract<Move, { type: 'publish' }>): void {
    jetStreamNode.storeOutcomes.splice(0)
    if (outcomeIndex < 2) jetStreamNode.storeOutcomes.push(outcomeIndex === 0 ? 'lost' : 'unanswered')
    const keyed = key < 4 ? { key: `k${key}`, digest: `d${key}` } : {}
    const messages = channels.map((name, i) => message(name, spelled(++this.#text), i === 0 ? keyed : {}))
    this.#published.push({ jetStreamNode, publisher: jetStreamNode.publish(asRead(messages)), messages })
  }

  #read(jetStreamNode: JetStreamNode, follower: Follower | undefined, limit: number): void {
    if (!follower) return
    const delivery = jetStreamNode.readPage({ cursor: follower.cursor }, follower.channels, { limit })
    if (delivery) follower.take(delivery)
  }

  /** Repairs all faults and lets every subscriber read to the end. */
  end(): string | undefined {
    for (const jetStreamNode of this.jetStreamNodes) if (!jetStreamNode.link.connected) jetStreamNode.heal()
    this.site.pass(20_000)
    for (const follower of this.followers) {
      const before = this.truth.all.length
      for (let i = 0; i < before + 5; i++) this.#read(this.jetStreamNodes[i % nodes] as JetStreamNode, follower, 7)
      follower.end()
      if (follower.wrong) return follower.wrong
    }
    return this.#outcomes() ?? this.jetStreamNodes.flatMap(({ engine }) => engine.audit())[0]
  }

  #outcomes(): string | undefined {
    const texts = new Set(this.truth.all.map(({ text }) => text))
    for (const { jetStreamNode, publisher, messages } of this.#published) {
      const outcome = jetStreamNode.outcomes.get(publisher)
      const isAlive = this.jetStreamNodes.includes(jetStreamNode)
      if (!outcome && isAlive) return `no outcome of ${messages[0]?.tail}`
      const stored = messages.map(({ tail }) => texts.has(Number(/\d+/.exec(tail)?.[0])))
      if (outcome?.ok === false && !outcome.unknown && stored.includes(true)) return `${messages[0]?.tail} was refused`
      if (outcome?.ok && !this.truth.isForgetful && outcome.duplicates.some((is, i) => is === stored[i]))
        return `of ${messages[0]?.tail} some were lost, or duplicates: ${outcome.duplicates} ${stored}`
    }
    if (this.truth.isForgetful) return undefined
    const novice = new Follower(this.truth, ['a', 'b', 'c'])
    const first = this.jetStreamNodes[0]?.readPage('earliest', novice.channels)
    if (first) novice.take(first)
    for (let i = 0; i < this.truth.all.length; i++)
      this.#read(this.jetStreamNodes[i % nodes] as JetStreamNode, novice, 100)
    novice.end()
    return novice.wrong
  }
}

test('despite faults of the stream, a subscriber gets each message once and in order, or a gap', async (t) => {
  // Nodes load a stream of large messages in pages.
  const sizes = fc.constantFrom(0, maxUnpagedBytes)
  await fc.assert(
    fc.property(moves, fc.integer({ min: 1, max: 12 }), sizes, (list, perChannel, messageBytes) => {
      // A cursor from before the first stream cannot tell that stream from one that has replaced it.
      const hasStream = list.some(({ type }) => type === 'replace')
      const play = new Play(perChannel, hasStream, messageBytes)
      for (const move of list) play.make(move)
      const wrong = play.end()
      if (wrong !== undefined) throw new Error(wrong)
    }),
    { numRuns: 800 },
  )
  t.pass('800 histories agreed')
})
