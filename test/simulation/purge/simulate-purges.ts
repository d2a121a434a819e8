// A separate, smaller simulation for purges: three members and an observer, with crashes, partitions, stale state files
// and changes of retention. The main simulator cannot run purges, because its checks expect that only eviction removes
// a message.
import { joinNames } from '../../../src/core/channels/names.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import type { CoreOptions } from '../../../src/core/options.js'
import type { From } from '../../../src/core/step.js'
import { purgeRewriteMs } from '../../../src/server/node/state-journal.js'
import { journalOf } from '../../scenarios/state-file.js'
import { LastValueCluster } from '../../scenarios/support/last-value-cluster.js'
import { now, pagesOf, purge, send, toNames } from '../../scenarios/support/purge-cluster.js'
import { MemoryDisk } from '../../support/memory-disk.js'
import type { ScriptedNode } from '../../support/scripted-network.js'
import { message, textsOf } from '../../support/single-node.js'

const channels = ['u:1', 'u:2', 'u:20', 'v:1', 'v:2', 'other']
const destinations = [...channels.map((name) => [name]), ['u:1', 'other'], ['u:2', 'u:20']]
const targets = ['u:1', 'u:2', 'u:2*', 'u:*', 'v:1', 'v:*']

/** The retention time of runs that change their rules. Markers then expire, unless a rule or a value needs them. */
const briefMs = 2000
const valueRules = [['v:*=newest:30d'], ['v:*=newest:1h'], [], [], [], []]
const messageRules = [['other=1000:1h'], ['u:*=1000:8s'], [], [], [], [], [], []]

const matches = (target: string, channel: string): boolean =>
  target.endsWith('*') ? channel.startsWith(target.slice(0, -1)) : target === channel

interface Sent {
  readonly text: string
  readonly channels: readonly string[]
  readonly message: NewMessage
  /** The number of the operation that sent it. */
  readonly turn: number
  readonly isConfirmed: boolean
  /** True if it was sent to a member with a rule for last values. */
  readonly hasValueRule: boolean
}

interface Purge {
  readonly target: string
  readonly turn: number
  /** The Lamport time of its marker, or Infinity if it was not confirmed. */
  readonly time: number
  /** The nodes that have had its marker at any time. */
  readonly knownTo: Set<ScriptedNode>
  readonly startMs: number
  /** The last values whose age the purging member could know. They stay purged under any rules. */
  readonly values: ReadonlySet<unknown>
  /** The nodes that have had this exact marker, and not only a later one, or have started with such a node's file. */
  readonly witnesses: Set<ScriptedNode>
}

interface Backup {
  readonly content: Buffer | undefined
  /** The purges of which the file's writer was a witness. */
  readonly purges: readonly Purge[]
}

class PurgeRun {
  readonly #cluster: LastValueCluster
  readonly #members: ScriptedNode[]
  readonly #observer: ScriptedNode
  readonly #files = new Map<ScriptedNode, { disk: MemoryDisk; journal: ReturnType<typeof journalOf> }>()
  /** Every state of a file so far. A node may start with any of them. */
  readonly #backups: Backup[] = [{ content: undefined, purges: [] }]
  readonly #changesRules: boolean
  readonly #withValueRule: Set<ScriptedNode>
  /** The members that have started with a last value in their file. */
  readonly #withSavedValue = new Set<ScriptedNode>()
  /** The retention with which members start from now on. */
  #rules: Partial<CoreOptions> = {}
  readonly #sent: Sent[] = []
  readonly #purges: Purge[] = []
  /** A subscriber for each of some channels, which moves between the nodes. */
  readonly #readers: { channel: string; from: From; got: Set<unknown>; gapTurn: number }[]
  #isolated: number | undefined
  #turn = 0
  /** The latest turn in which confirmed messages or dedup keys may have been lost, or been unreachable. */
  #lossTurn = -1
  #partitionTurn = 0
  #state: number

  constructor(seed: number) {
    this.#state = Math.imul(seed, 0x9e3779b1)
    this.#changesRules = seed % 2 === 0
    const retentionMs = this.#changesRules ? briefMs : 600_000
    this.#cluster = new LastValueCluster('abc', { retentionMs, maxStepWork: this.#pick([20, 10_000]) })
    const { net, options } = this.#cluster
    const delayMs = this.#pick([0, 0, 5])
    net.delay = () => delayMs
    this.#members = [...net.nodes]
    this.#withValueRule = new Set(this.#members)
    for (const node of this.#members) this.#attachFile(node, undefined)
    const observerRules = this.#changesRules ? this.#pickRules() : {}
    this.#observer = net.observe('o', this.#members, { ...options, ...observerRules })
    net.until(() => this.#observer.engine.ready)
    const from = now(this.#observer)
    this.#readers = ['u:1', 'u:20', 'other'].map((channel) => ({ channel, from, got: new Set(), gapTurn: 0 }))
  }

  /** The generator is Mulberry32. */
  #pick<Item>(items: readonly Item[]): Item {
    this.#state = (this.#state + 0x6d2b79f5) | 0
    let x = Math.imul(this.#state ^ (this.#state >>> 15), this.#state | 1)
    x ^= x + Math.imul(x ^ (x >>> 7), x | 61)
    return items[((x ^ (x >>> 14)) >>> 0) % items.length] as Item
  }

  get #nodes(): ScriptedNode[] {
    return [...this.#members, this.#observer]
  }

  run(): void {
    const { net } = this.#cluster
    const often = [this.#publish, this.#publish, this.#publish, this.#purge, this.#follow, this.#save]
    const faults = this.#pick([[], [this.#crash], [this.#partition], [this.#crash, this.#partition, this.#stopAll]])
    const changes = this.#changesRules ? [this.#changeRules, this.#outwaitMarkers, this.#crash] : []
    if (this.#changesRules) {
      for (const channel of ['v:1', 'v:2']) this.#publish([channel], this.#members[0])
      this.#changeRules()
    }
    for (this.#turn = 1; this.#turn <= 40; this.#turn++) {
      this.#pick([...often, ...often, this.#retry, ...faults, ...faults, ...changes]).call(this)
      if (this.#isolated !== undefined) this.#partitionTurn = this.#turn
      this.#checkPurged()
      net.pass(this.#pick([0, 0, 3, 30, 300]))
    }
    if (this.#isolated !== undefined) this.#partition()
    net.until(() => this.#members.every(({ view, engine }) => view === 'abc' && engine.ready))
    this.#save()
    // Waiting for the files takes as long as the rest of a run, so only some runs do it.
    const checksFiles = this.#pick([true, false, false, false, false, false])
    net.pass(checksFiles ? purgeRewriteMs + 1000 : 1000)
    this.#save()
    this.#checkPurged()
    this.#checkEnd(checksFiles)
  }

  #pickRules(): Partial<CoreOptions> {
    const channelRetention = [...this.#pick(valueRules), ...this.#pick(messageRules)]
    return { channelRetention, retentionMs: this.#pick([briefMs, briefMs, 2 * briefMs]) }
  }

  /** Restarts some or all members with other rules, one after the other. */
  #changeRules(): void {
    this.#save()
    this.#rules = this.#pickRules()
    for (const index of [0, 1, 2].slice(this.#pick([0, 0, 0, 1, 2]))) this.#crash(index)
  }

  #outwaitMarkers(): void {
    this.#cluster.net.pass(2 * briefMs + 500)
  }

  #publish(names = this.#pick(destinations), node = this.#pick(this.#nodes)): void {
    const batch = Array.from({ length: this.#pick([1, 1, 1, 25]) }, (_, i) => {
      const text = `<${this.#turn}.${this.#sent.length + i}>`
      return { text, message: message(joinNames(names), text, i === 0 ? { key: text } : {}) }
    })
    const messages = batch.map((each) => each.message)
    const { ok } = send(node, messages)
    const outcome = { isConfirmed: ok, hasValueRule: this.#withValueRule.has(node) }
    this.#sent.push(...batch.map((each) => ({ ...each, channels: names, turn: this.#turn, ...outcome })))
  }

  #retry(): void {
    // With a brief retention, a retry may come after its dedup key has expired, and is then a new message.
    if (this.#changesRules) return
    const sinceTurn = Math.max(this.#lossTurn, this.#partitionTurn)
    const known = this.#sent.filter((each) => each.isConfirmed && each.message.dedupKey && each.turn > sinceTurn)
    if (known.length > 0) send(this.#pick(this.#nodes), [this.#pick(known).message])
  }

  #purge(): void {
    const [node, target] = [this.#pick(this.#nodes), this.#pick(targets)]
    // Across a partition, only the clocks order a purge and a message, and they differ by the delay of a link.
    const marginMs = this.#partitionTurn > 0 ? 50 : 0
    node.net.pass(marginMs)
    const startMs = node.net.ms
    const covered = channels.filter((name) => name.startsWith('v:') && matches(target, name))
    const served = node === this.#observer ? [] : covered.flatMap((name) => [...this.#read(node, name)])
    const values = new Set(served.filter((text) => this.#sent.some((each) => each.text === text && each.hasValueRule)))
    const knowsAge = this.#withValueRule.has(node) || this.#withSavedValue.has(node)
    for (const { text, channels } of knowsAge ? this.#sent : [])
      if (channels.some((name) => covered.includes(name))) values.add(text)
    const time = purge(node, [target]) ? this.#timeOf(node, target) : Number.POSITIVE_INFINITY
    this.#purges.push({ target, turn: this.#turn, time, knownTo: new Set(), startMs, values, witnesses: new Set() })
    node.net.pass(marginMs)
  }

  #timeOf({ engine }: ScriptedNode, target: string): number {
    return engine.purgesOf('main')?.timeOf('main', toNames([target])[0] as string) ?? 0
  }

  #follow(node = this.#pick(this.#nodes)): void {
    const isCalm = this.#lossTurn < 0 && this.#partitionTurn === 0 && !this.#changesRules
    for (const reader of this.#readers)
      for (const page of pagesOf(node, [reader.channel], reader.from)) {
        const { reason } = page.gap ?? {}
        const isPurged = this.#purges.some(({ target }) => matches(target, reader.channel))
        if (reason === 'purged' ? !isPurged : reason && isCalm)
          throw new Error(`${reader.channel} has a gap: ${reason}`)
        if (reason) reader.gapTurn = this.#turn
        for (const text of textsOf(page)) reader.got.add(text)
        reader.from = { cursor: page.cursor }
      }
  }

  #attachFile(node: ScriptedNode, content: Buffer | undefined): void {
    const disk = new MemoryDisk(content)
    const journal = journalOf(node, disk)
    if (content) journal.load(content)
    this.#files.set(node, { disk, journal })
  }

  #save(): void {
    for (const node of this.#members) {
      const { journal, disk } = this.#files.get(node) ?? {}
      Array.from(journal?.save() ?? [])
      const isSaved = node.engine.durable?.isComplete
      const purges = this.#purges.filter(({ witnesses }) => isSaved && witnesses.has(node))
      this.#backups.push({ content: disk?.content, purges })
    }
  }

  #start(index: number): void {
    const { net, options } = this.#cluster
    const own = { ...options, ...this.#rules, founder: false }
    const node = net.add('abc'.charAt(index), own)
    if (own.channelRetention?.some((rule) => rule.startsWith('v:'))) this.#withValueRule.add(node)
    const { content, purges } = this.#pick(this.#backups)
    this.#attachFile(node, content)
    if (this.#sent.some(({ text, hasValueRule }) => hasValueRule && content?.includes(text)))
      this.#withSavedValue.add(node)
    for (const { witnesses } of purges) witnesses.add(node)
    this.#members[index] = node
    for (const [i, other] of this.#members.entries())
      if (i !== index && [i, index].includes(this.#isolated ?? -1)) net.cut(node, other)
      else net.link(node, other)
    net.offer(this.#observer, node)
  }

  #crash(index = this.#pick([0, 1, 2])): void {
    const { net } = this.#cluster
    const node = this.#members[index] as ScriptedNode
    if (this.#partitionTurn > 0 || this.#members.some(({ engine }) => !engine.ready)) this.#lossTurn = this.#turn
    net.kill(node)
    net.nodes.splice(net.nodes.indexOf(node), 1)
    net.pass(this.#pick([0, 500]))
    this.#start(index)
    net.pass(this.#pick([0, 500, 500]))
  }

  #stopAll(): void {
    const { net } = this.#cluster
    this.#lossTurn = this.#turn
    for (const node of this.#members) {
      net.kill(node)
      net.nodes.splice(net.nodes.indexOf(node), 1)
    }
    for (const index of [0, 1, 2]) this.#start(index)
    net.pass(this.#pick([500, 5000]))
  }

  /** Isolates a member, or ends its isolation. */
  #partition(): void {
    const { net } = this.#cluster
    const index = this.#isolated ?? this.#pick([0, 1, 2])
    const node = this.#members[index] as ScriptedNode
    for (const other of this.#members.filter((each) => each !== node))
      if (this.#isolated === undefined) net.cut(node, other)
      else net.heal(node, other)
    const isHealed = this.#isolated !== undefined
    this.#isolated = isHealed ? undefined : index
    this.#partitionTurn = this.#turn
    if (isHealed) net.until(() => this.#members.every(({ view, engine }) => view === 'abc' && engine.ready))
    else net.pass(this.#pick([0, 4500]))
  }

  #read(node: ScriptedNode, channel: string): Set<unknown> {
    return new Set(pagesOf(node, [channel]).flatMap(textsOf))
  }

  /**
   * Returns the messages of a channel that were confirmed before a purge of which this node knows. If the rules change,
   * a marker may expire before a last value whose age the purging member could not know from its rules, its file or its
   * memory.
   */
  #purgedAt(node: ScriptedNode, channel: string): Sent[] {
    const mayOutliveMarker = ({ startMs }: Purge): boolean =>
      this.#changesRules && channel.startsWith('v:') && node.net.ms >= startMs + briefMs
    const known = this.#purges.filter(({ target, knownTo }) => knownTo.has(node) && matches(target, channel))
    const turn = known.findLast((each) => !mayOutliveMarker(each))?.turn ?? 0
    const witnessed = this.#purges.filter(({ witnesses }) => witnesses.has(node))
    const isPurged = (sent: Sent): boolean => sent.turn < turn || witnessed.some(({ values }) => values.has(sent.text))
    return this.#sent.filter((each) => each.isConfirmed && each.channels.includes(channel) && isPurged(each))
  }

  /** True unless the message may have expired, or have been replaced by a message that has expired. */
  #outlastsRun(sent: Sent, channel: string): boolean {
    if (!this.#changesRules) return true
    const rivals = this.#sent.filter(
      (each) => each.channels.includes(channel) && (each.turn >= sent.turn || !each.isConfirmed),
    )
    return channel.startsWith('v:') && rivals.every(({ hasValueRule }) => hasValueRule)
  }

  #checkPurged(): void {
    for (const node of this.#nodes) {
      for (const { target, time, knownTo } of this.#purges) if (this.#timeOf(node, target) >= time) knownTo.add(node)
      for (const { target, time, witnesses } of this.#purges)
        if (this.#timeOf(node, target) === time) witnesses.add(node)
      const channel = this.#pick(channels)
      for (const each of this.#turn > 40 ? channels : [channel]) {
        const texts = this.#read(node, each)
        const back = this.#purgedAt(node, each).find(({ text }) => texts.has(text))
        if (back) throw new Error(`${node.name} serves ${back.text} of ${each} in turn ${this.#turn}`)
      }
    }
  }

  #checkEnd(checksFiles: boolean): void {
    this.#follow(this.#members[0])
    const safe = this.#sent.filter(({ isConfirmed, turn }) => isConfirmed && turn > this.#lossTurn)
    for (const { channel, got, gapTurn } of this.#readers) {
      const lost = safe.find((each) => each.channels.includes(channel) && !got.has(each.text) && each.turn > gapTurn)
      if (lost) throw new Error(`the subscriber of ${channel} has missed ${lost.text} without a gap`)
    }
    for (const node of this.#nodes) {
      const [broken] = node.engine.audit()
      if (broken) throw new Error(broken)
      const missed = this.#purges.find(
        (each) => each.turn > this.#lossTurn && each.time < Number.POSITIVE_INFINITY && !each.knownTo.has(node),
      )
      // A node that has started after a marker's expiry never learns of it.
      if (missed && !this.#changesRules)
        throw new Error(`${node.name} has not learned of the purge of turn ${missed.turn}`)
      for (const channel of channels) {
        const saved = this.#purgedAt(node, channel).find(({ text }) =>
          this.#files.get(node)?.disk.content?.includes(text),
        )
        if (saved && checksFiles) throw new Error(`the file of ${node.name} has ${saved.text}`)
        const turn = this.#purges.findLast(({ target }) => matches(target, channel))?.turn ?? -1
        const texts = this.#read(node, channel)
        const unpurged = safe.filter((each) => each.turn > turn && each.channels.includes(channel))
        const later = unpurged.filter((each) => this.#outlastsRun(each, channel))
        const lost = later.find(({ text }) => (channel.startsWith('v:') ? texts.size === 0 : !texts.has(text)))
        if (lost) throw new Error(`${node.name} lacks ${lost.text} of ${channel}, which no purge covers`)
      }
    }
  }
}

/** Runs one seed. Returns what went wrong, or undefined. */
export const simulatePurges = (seed: number): string | undefined => {
  try {
    new PurgeRun(seed).run()
    return undefined
  } catch (error) {
    return `seed ${seed}: ${(error as Error).message}`
  }
}
