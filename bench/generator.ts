// A process that generates load. `Generators` in generators.ts starts it, and calls `prepare`, `offer` and `drain` over
// IPC. It measures latency from each operation's planned time, and checks that every subscriber receives every message
// once and in order.

import { setTimeout as sleep } from 'node:timers/promises'
import { Client } from '../src/sdk/client/client.js'
import type { CarillonError } from '../src/sdk/client/core/errors.js'
import type { OpenIo } from '../src/sdk/client/io.js'
import { optionNames, toKebabCase } from '../src/server/config/options.js'
import { toVariableName } from '../src/server/config/variables.js'
import { getErrorMessage } from '../src/shared/error-message.js'
import {
  type Calls,
  type Counts,
  type GeneratorReply,
  type Ledger,
  type Offer,
  type Stall,
  slices,
} from './generators.js'
import { createHistogram, pack, record } from './histogram.js'
import { clock, createFaultCounts, createMessage, SequenceCheck, scanMarks } from './message.js'
import { createNetwork, type RequestFailure } from './network.js'
import { createTimeline, intervals, type LoadEvent } from './overload.js'
import {
  countLanes,
  historyLength,
  isEphemeral,
  type Job,
  listChannels,
  listLanes,
  nameChannel,
  upTo,
  workloads,
} from './plan.js'
import {
  type BenchSubscriber,
  type BenchSubscription,
  createToken,
  MinimalSubscriber,
  measureReconnect,
  type Permissions,
  subscribeWith,
} from './subscriber.js'

const limits = {
  /**
   * The maximum number of subscribers that connect concurrently. If a node's accept queue overflowed, the dropped
   * connections would be delayed by a second.
   */
  maxOpening: 100,
  /**
   * The maximum number of unacknowledged messages and bytes per load generator. Further messages are queued, and the
   * wait counts as latency. With `--overload` they are dropped rather than queued, so that the generator's own queue
   * does not lengthen the cluster's measured recovery time.
   */
  maxPending: 20_000,
  maxPendingBytes: 2 ** 24,
  /** How long after the end of a load step the generator may still start operations that are behind schedule. */
  graceMs: 1000,
  /**
   * After this long without any progress, each `MinimalSubscriber` that is missing messages fails over to another node.
   */
  stallMs: 5000,
  /**
   * A load generator stops waiting for outstanding messages if none has arrived for this long. The time must allow for
   * the client library's failover from an unresponsive node, which takes up to 18 s.
   */
  waitLimitMs: 20_000,
}

/** `#onRequestFailure` judges refusals, and the subscribers count the messages that are missing. */
const ephemeral = { ephemeral: true, onError: () => {} }

const checkMs = 10
/** The position of the planned send time in a message's `Mark`. */
const plannedAtIndex = 2
/**
 * How long to wait, after publishing the messages that the `catch-up` workload will read, until they have reached all
 * read-only replicas and worker processes. A publish is acknowledged before those have the message.
 */
const replicationWaitMs = 500

const send = (reply: GeneratorReply): void => {
  process.send?.(reply)
}
const fail = (error: unknown): void => send({ error: getErrorMessage(error) })

/** Creates the empty counters and histograms for one load step. */
const createTally = (offer: Offer) => ({
  offer,
  counts: { published: 0, delivered: 0, wasCapped: false, endedAt: 0, course: upTo(slices).fill(0) },
  stalls: [] as Stall[],
  timeline: createTimeline(),
  replicas: new Set<number>(),
  latency: createHistogram(),
  acknowledgement: createHistogram(),
  cpu: process.cpuUsage(),
})

/** Rotates a list of URLs by `by` positions, so that clients spread evenly over the nodes. */
const rotate = (urls: readonly string[], by: number): readonly string[] =>
  urls.map((_, i) => urls[(i + by) % urls.length] ?? '')

/**
 * Generates an open-loop load: every operation has a planned time that does not depend on the responses, and its
 * latency counts from that time. A stalled cluster therefore cannot hide by slowing the load down (coordinated
 * omission).
 */
class LoadGenerator implements Calls {
  #job!: Job
  #tally = createTally({ rate: 0, seconds: 1, startAt: 0 })
  readonly #faults = createFaultCounts()
  readonly #network = createNetwork((failure) => this.#onRequestFailure(failure))
  /**
   * Opens connections for the clients. During an overload step, also counts the messages that the client library really
   * sends rather than queues.
   */
  readonly #request: OpenIo = (effect, emit) => {
    if (this.#tally.offer.laterRate && effect.type === 'fetch')
      scanMarks(effect.body ?? '', () => this.#countEvent('sent'))
    return this.#network(effect, emit)
  }
  readonly #open: OpenIo = Object.assign(this.#request, { hasBinaryFrames: true })
  readonly #subscribers: BenchSubscriber[] = []
  readonly #publishers: Client[] = []
  /**
   * The lanes (pairs of a publisher and a channel, see `countLanes`) that this load generator publishes to, and the
   * number of messages published to each.
   */
  #lanes: readonly number[] = []
  #published: number[] = []
  readonly #failed = new Map<number, Set<number>>()
  #operations = 0
  #pending = 0
  #lastFailure = 'no error was reported'

  /**
   * Creates this generator's share of the publishers and subscribers, and waits until the subscribers are ready. For
   * `catch-up`, it fills the channels with messages. `connect` and `catch-up` create their subscribers later.
   */
  async prepare(job: Job): Promise<void> {
    this.#job = job
    this.#watchStalls()
    const { urls, observers, through, publishers, generators, index } = job
    const isOwn = (client: number): boolean => client % generators === index

    const members = urls.slice(0, urls.length - observers)
    // In rooms, each user publishes with the client of its subscription.
    for (const id of upTo(this.#isRooms ? 0 : publishers).filter(isOwn)) {
      const servers = rotate(members, id % through)
      if (job.workload === 'fleet') await this.#trackOpening(this.#connectDevice(id, servers))
      else this.#publishers[id] = this.#createClient(servers, process.env['CARILLON_TOKEN'])
    }
    this.#published = upTo(countLanes(job)).fill(0)
    this.#lanes = upTo(countLanes(job)).filter((lane) => isOwn(lane % publishers))
    if (job.workload === 'catch-up') await this.#publishHistory()

    if (this.#isVisiting) return
    for (const id of upTo(job.subscribers).filter(isOwn)) {
      const subscriber = this.#subscribe(id, (mark, arrivedAt) => this.#countDelivery(mark[plannedAtIndex], arrivedAt))
      this.#subscribers.push(subscriber)
      await this.#trackOpening(subscriber.ready)
    }
    await this.#finishPending()
  }

  /**
   * Starts this generator's share of a load step's operations, each at its planned time, and waits until they have
   * finished. Returns the numbers of published messages, and which publishes have failed.
   */
  async offer(offer: Offer): Promise<Ledger> {
    const { generators, subscribers, size, index } = this.#job
    const { startAt, seconds } = offer
    const share = this.#isVisiting ? 1 / generators : this.#lanes.length / this.#published.length
    const rate = offer.rate * share
    const laterRate = (offer.laterRate ?? offer.rate) * share
    const maxPending = this.#isVisiting
      ? subscribers / generators
      : Math.min(limits.maxPending, limits.maxPendingBytes / size)

    // Give each load generator a different time offset, so that at low rates they do not all send at the same instant.
    const phase = index / generators
    const total = Math.ceil(((rate + laterRate) * seconds) / 2 - phase)
    const firstHalf = (rate * seconds) / 2
    const planSeconds = (n: number): number => (n < firstHalf ? n / rate : seconds / 2 + (n - firstHalf) / laterRate)
    // Round up to whole milliseconds, which is the resolution of timers. Otherwise operations would always start late
    // and distort the latency.
    const planTime = (i: number): number => Math.ceil(startAt + planSeconds(i + phase) * 1000)
    const endAt = startAt + seconds * 1000

    this.#tally = createTally(offer)
    let started = 0
    while (started < total && clock() < endAt + limits.graceMs) {
      await sleep(Math.max(1, Math.ceil(planTime(started) - clock())))

      // Start the operations that are due. If too many are pending, the rest wait, or are skipped with `--overload`.
      const now = clock()
      while (started < total) {
        const plannedAt = planTime(started)
        const isDue = plannedAt <= now
        if (!isDue) break
        if (this.#pending < maxPending) {
          const operation = this.#isVisiting ? this.#visit(plannedAt) : this.#publish(plannedAt)
          this.#trackPending(operation)
        } else if (offer.laterRate) this.#countEvent('skipped', plannedAt)
        else break
        started++
      }

      const isFull = this.#pending >= maxPending
      const isThrottled = isFull && started < total && planTime(started) <= clock()
      if (isThrottled) this.#tally.counts.wasCapped = true
    }

    if (started < total) this.#countEvent('skipped', clock(), total - started)
    await sleep(Math.max(0, endAt - clock()))
    await this.#finishPending()
    return { published: this.#published, failed: this.#failed }
  }

  /**
   * Waits until this generator's subscribers have received all published messages and, after a kill, have reconnected.
   * Then counts the messages that are still missing, and returns the measurements of the load step.
   */
  async drain({ published: all, failed, kill }: Parameters<Calls['drain']>[0]): Promise<Counts> {
    // Tell the subscribers to wait only up to the last acknowledged message of each lane (one publisher's messages on
    // one channel). A later message, whose publish failed, may never arrive.
    const published = all.map((count, lane) => {
      let last = count
      while (failed.get(lane)?.has(last)) last--
      return last
    })

    let behind = this.#subscribers
    const isDrained = (): boolean => {
      behind = behind.filter(({ check }) => !check.isComplete(published))
      return behind.length === 0
    }
    const hasDrained = await this.#waitUntil(isDrained, limits.stallMs)
    if (!hasDrained) {
      for (const subscriber of behind) subscriber.failOver?.()
    }
    await this.#waitUntil(isDrained, limits.waitLimitMs - limits.stallMs)
    const waiting = behind.find(({ check }) => !check.hasGap)
    if (waiting) await this.#confirmLoss(waiting, published)

    const listReconnects = () => this.#subscribers.flatMap((each) => (kill ? measureReconnect(each, kill) : []))
    await this.#waitUntil(() => listReconnects().every(Number.isFinite), limits.waitLimitMs)

    for (const { check } of this.#subscribers) check.countMissing(published)
    for (const { check } of this.#subscribers) check.discountFailedPublishes(failed)

    const { counts, stalls, timeline, replicas, latency, acknowledgement, cpu } = this.#tally
    const { user, system } = process.cpuUsage(cpu)
    const times = { latency: pack(latency), acknowledgement: pack(acknowledgement), reconnectMs: listReconnects() }
    return { ...counts, ...times, stalls, timeline, replicas, cpuMs: (user + system) / 1000, faults: this.#faults }
  }

  /** True if the workload's operations are short-lived subscribers (`connect`, `catch-up`) instead of publishes. */
  get #isVisiting(): boolean {
    return workloads[this.#job.workload].operation === 'visit'
  }

  get #isRooms(): boolean {
    return this.#job.workload === 'rooms'
  }

  /**
   * Confirms that the messages which a stalled subscriber is waiting for are really lost, and throws if that cannot be
   * confirmed. To rule out mere connection problems, a new subscriber reads the history of the same channels.
   */
  async #confirmLoss(waiting: BenchSubscriber, published: readonly number[]): Promise<void> {
    const id = this.#subscribers.indexOf(waiting) * this.#job.generators + this.#job.index
    const isProbe = true
    const reader = this.#subscribe(id, () => {}, isProbe)
    this.#trackPending(reader.ready)
    await this.#finishPending()
    reader.close()
    if (reader.check.isComplete(published))
      throw new Error(`a subscriber stopped receiving messages that the nodes still retain: ${this.#lastFailure}`)
  }

  /**
   * Creates a client with the URLs of all nodes, so that it can fail over even if its node is killed before node
   * discovery has finished. The client starts at the first URL rather than a random one, to keep benchmark runs
   * repeatable.
   */
  #createClient(servers: readonly string[], token: string | undefined): Client {
    const { tenant, transport, linger: lingerMs } = this.#job
    const options = { servers, tenant, lingerMs, token: token || undefined, onError: fail }
    return new Client({ ...options, transport: transport === 'bus' ? 'poll' : transport }, this.#open, servers[0])
  }

  /** Returns the token of a new user with these permissions, or the API key if the benchmark uses no tokens. */
  #chooseToken(permissions: Permissions): string | undefined {
    const { CARILLON_JWT_SECRET: secret = '', CARILLON_TOKEN: key } = process.env
    return this.#job.tokens ? createToken(permissions, secret.trim()) : key
  }

  /** Connects a publisher of `fleet`. It waits for commands on a WebSocket, which also carries its positions. */
  #connectDevice(id: number, servers: readonly string[]): Promise<void> {
    const commands = `${this.#job.prefix}commands:${id}`
    const client = this.#createClient(
      servers,
      this.#chooseToken({ subscribe: [commands], publish: [nameChannel(this.#job, id)] }),
    )
    this.#publishers[id] = client
    return client.subscribe(commands, () => {}).ready
  }

  /**
   * Creates the benchmark subscriber with the given index. If `isProbe` is true, the subscriber only serves to confirm
   * a suspected message loss: it reads its channels' history, and its delivery errors are not counted.
   */
  #subscribe(id: number, onMessage: BenchSubscription['onMessage'], isProbe = false): BenchSubscriber {
    const job = this.#job
    const { workload, urls, observers, tenant, prefix } = job
    const numbers = listChannels(job, id)
    const isMap = workload === 'fleet'
    const channels = isMap ? [] : numbers.map((channel) => prefix + channel)
    const patterns = isMap ? [`${prefix}${id}:*`] : []
    const lanes = numbers.flatMap((channel) => listLanes(job, channel))
    const subscription = {
      channels,
      patterns,
      check: new SequenceCheck(lanes, isProbe ? createFaultCounts() : this.#faults, isEphemeral(workload)),
      onMessage,
    }
    const sending = this.#isRooms && { publish: channels, sender: true }
    const token = this.#chooseToken({
      subscribe: [...channels, ...patterns],
      ...(isMap && { patterns: true }),
      ...sending,
    })
    const servers = rotate(observers > 0 ? urls.slice(-observers) : urls, id)
    if (isEphemeral(workload) || (workload === 'app' && !isProbe)) {
      const client = this.#createClient(servers, token)
      if (this.#isRooms) this.#publishers[id] = client
      return subscribeWith(client, subscription)
    }
    const from = workload === 'catch-up' || isProbe ? 'earliest' : 'now'
    const transport = isProbe ? 'poll' : job.transport
    return new MinimalSubscriber({ open: this.#open, servers, tenant, transport, token, from }, subscription)
  }

  /**
   * Publishes one message, taking turns among the lanes (pairs of a publisher and a channel). A failure caused by
   * overload is only counted; any other failure is thrown.
   */
  async #publish(plannedAt: number): Promise<void> {
    const lane = this.#lanes[this.#operations % this.#lanes.length] ?? 0
    this.#operations++
    const n = (this.#published[lane] ?? 0) + 1
    this.#published[lane] = n
    this.#countEvent('offered')

    try {
      const result = await this.#send(lane, n, plannedAt)
      if (result && !isEphemeral(this.#job.workload)) this.#tally.replicas.add(result.replicas)
    } catch (error) {
      const { code } = error as CarillonError
      // Every publish must succeed while the channels are filled for the `catch-up` workload, because its subscribers
      // expect to read a complete history.
      if (!overloadCodes.test(code) || this.#isVisiting) throw error
      const failedInLane = this.#failed.get(lane) ?? new Set<number>()
      failedInLane.add(n)
      this.#failed.set(lane, failedInLane)
      this.#countEvent(code === 'outcome_unknown' ? 'unknown' : 'rejected', plannedAt)
      return
    }

    this.#countEvent('confirmed')
    this.#tally.counts.published++
    record(this.#tally.acknowledgement, clock() - plannedAt)
    if (this.#job.subscribers === 0) this.#countLatency(plannedAt)
    else this.#countEvent(clock() - plannedAt > this.#job.maxP99 ? 'slow' : 'timely', plannedAt)
  }

  /**
   * Creates a message and passes it to the client library. This code is separate from `#publish`, whose local variables
   * stay in memory while it awaits the acknowledgement. The message can thus be garbage-collected earlier.
   */
  #send(lane: number, n: number, plannedAt: number) {
    const { workload, prefix, channels, publishers, size, keys } = this.#job
    const message = createMessage([lane, n, plannedAt], size)
    const ordinary = keys ? { key: `${prefix}${lane}-${n}` } : {}
    const options = isEphemeral(workload) ? ephemeral : ordinary
    return this.#publishers[lane % publishers]?.publish(nameChannel(this.#job, lane % channels), message, options)
  }

  /**
   * Publishes the messages that the subscribers of the `catch-up` workload will read, and waits until they have spread.
   */
  async #publishHistory(): Promise<void> {
    // These publishes precede the measurement, so their planned time does not matter.
    const plannedAt = 0
    for (const _ of upTo(historyLength)) await Promise.all(this.#lanes.map(() => this.#publish(plannedAt)))
    this.#published.fill(historyLength)
    await sleep(replicationWaitMs)
  }

  /**
   * Connects a new subscriber, which disconnects as soon as it has caught up. The `connect` workload counts that as one
   * delivery.
   */
  async #visit(plannedAt: number): Promise<void> {
    const { counts } = this.#tally
    let read = 0
    const id = this.#operations
    this.#operations++
    const subscriber = this.#subscribe(id, () => {
      read++
    })
    this.#countEvent('offered')
    this.#countEvent('sent')
    await subscriber.ready
    this.#countEvent('confirmed')
    subscriber.close()

    counts.delivered += read
    // If the subscriber read no messages at all, count the channel's whole history as evicted rather than lost. A node
    // stops sending gap events (notices of missed messages) for a channel whose last message expired several times
    // `--retention-seconds` ago.
    if (read === 0 && this.#job.workload === 'catch-up') this.#faults.evicted += historyLength
    else subscriber.check.countMissing(this.#published)
    if (this.#job.workload === 'connect') counts.delivered++
    this.#countLatency(plannedAt)
  }

  #countDelivery(plannedAt: number, arrivedAt: number): void {
    this.#tally.counts.delivered++
    this.#countLatency(plannedAt, arrivedAt)
  }

  /**
   * Records the latency of one operation or delivery: in the histogram, as a `timely` or `slow` event, and in the
   * maximum latency of the interval in which it was planned (`counts.course`).
   */
  #countLatency(plannedAt: number, endedAt = clock()): void {
    const { counts, latency } = this.#tally
    counts.endedAt = endedAt
    const ms = counts.endedAt - plannedAt
    const slice = this.#findSlice(plannedAt)
    record(latency, ms)
    this.#countEvent(ms > this.#job.maxP99 ? 'slow' : 'timely', plannedAt)
    if (ms > (counts.course[slice] ?? ms)) counts.course[slice] = ms
  }

  /**
   * Returns the index of the interval that contains the time `at`, when the load step is divided into `slices`
   * intervals.
   */
  #findSlice(at: number): number {
    const { startAt, seconds } = this.#tally.offer
    return Math.min(slices - 1, Math.floor(((at - startAt) / 1000 / seconds) * slices))
  }

  /**
   * Records each period in which this process has blocked its own event loop, for example by a garbage collection. A
   * period counts only as far as the process used CPU time, so time spent waiting for a free core is not recorded.
   */
  #watchStalls(): void {
    let last = { at: clock(), cpu: process.cpuUsage() }
    setInterval(() => {
      const { user, system } = process.cpuUsage(last.cpu)
      const ms = Math.min(clock() - last.at - checkMs, (user + system) / 1000)
      if (ms >= checkMs) this.#tally.stalls.push({ slice: this.#findSlice(last.at), ms })
      last = { at: clock(), cpu: process.cpuUsage() }
    }, checkMs)
  }

  /**
   * Counts an event, such as an acknowledged or rejected publish, in the time interval of the load step in which it
   * occurred. Events from before the step's start count in the first interval.
   */
  #countEvent(event: LoadEvent, at = clock(), count = 1): void {
    const { offer, timeline } = this.#tally
    const elapsedShare = (at - offer.startAt) / 1000 / offer.seconds
    const i = Math.max(0, Math.min(intervals, Math.floor(elapsedShare * intervals)))
    timeline[event][i] = (timeline[event][i] ?? 0) + count
  }

  /** Counts an operation as pending until it succeeds. If it fails, the benchmark is aborted. */
  #trackPending(operation: Promise<void>): void {
    this.#pending++
    operation.then(() => this.#pending--, fail)
  }

  /** Counts a client as pending until it has connected, and waits if too many are connecting. */
  async #trackOpening(ready: Promise<void>): Promise<void> {
    this.#trackPending(ready)
    if (this.#pending >= limits.maxOpening) await this.#finishPending()
  }

  /** Waits until no operation is pending. Throws if there is no progress for `waitLimitMs`. */
  async #finishPending(): Promise<void> {
    if (await this.#waitUntil(() => this.#pending === 0, limits.waitLimitMs)) return
    throw new Error(`the nodes have not responded for ${limits.waitLimitMs / 1000} s: ${this.#lastFailure}`)
  }

  /**
   * Waits until `isDone` returns true. Resolves with false if there is no progress for `quietMs`. There is no total
   * timeout, because a large backlog may take long to drain.
   */
  async #waitUntil(isDone: () => boolean, quietMs: number): Promise<boolean> {
    // Measure the timeout by counting loop iterations rather than by reading the clock. If this process itself is
    // paused, the timeout then does not expire and wrongly blame the nodes.
    let progress = 0
    let checks = 0
    while (!isDone()) {
      const currentProgress = this.#tally.counts.delivered - this.#pending
      if (currentProgress !== progress) {
        progress = currentProgress
        checks = 0
      }
      if (checks > quietMs / checkMs) return false
      checks++
      await sleep(checkMs)
    }
    return true
  }

  /**
   * Aborts the benchmark if a node refuses a request. Otherwise clients would retry or switch transports, which would
   * distort the result.
   */
  #onRequestFailure({ url, reason, limit, isRefusal, status, code }: RequestFailure): void {
    const { host, pathname } = new URL(url)
    this.#lastFailure = `${host}: ${reason}`
    if (/\b(EMFILE|ENFILE)\b/.test(reason)) fail(exhausted.files)
    if (reason.includes('EADDRNOTAVAIL')) fail(exhausted.ports)
    // Consider only failures of publish and subscribe requests (paths under `/bus`). The client library also requests
    // `/cluster`, which may fail harmlessly because a proxy blocks it.
    if (!/\/bus(\/\w+)?$/.test(pathname)) return
    if (limit === 'queue_delay') this.#countEvent('shed')
    if (limit && !backPressure.test(limit))
      fail(`${host} refused the load at its limit "${limit}": ${reason}. ${adviseOnLimit(limit)}`)
    else if (code === 'unauthorized' || code === 'forbidden')
      fail(`${host} refused the load: ${reason}. ${accessAdvice}`)
    // Ignore errors without an HTTP status. They arrive on an open push connection, and may only ask the client to
    // reconnect.
    else if (isRefusal && status) fail(`${host} refused the load: ${reason}`)
  }
}

/**
 * Matches the names of the limits with which a busy node applies backpressure. Clients retry such requests, and the
 * delay counts as latency.
 */
const backPressure = /^(queue_delay|publish_queue|request_memory|\w+_bytes)$/

/** Matches the error codes with which the client library fails a publish under overload. */
const overloadCodes = /^(queue_full|unreachable|outcome_unknown)$/

const exhausted = {
  files: 'the load generator has run out of file descriptors. Raise `ulimit -n`, or lower --subscribers.',
  ports: 'the load generator has run out of local ports. Lower --subscribers or --rate.',
}

const accessAdvice = 'Check CARILLON_TOKEN (an API key), CARILLON_JWT_SECRET and --tenant.'

/** Returns advice for a load that a node has refused at the named limit, with the option that raises it, if any. */
const adviseOnLimit = (limit: string): string => {
  const option = optionNames.find((name) => toKebabCase(name).replace(/^max-/, '') === limit.replaceAll('_', '-'))
  const raise =
    option && `, or raise --${toKebabCase(option)}. For nodes that bench starts, set ${toVariableName(option)}`
  return `Lower the load${raise ?? ''}.`
}

const generator = new LoadGenerator()
process.on('message', ({ name, argument }: { name: keyof Calls; argument: never }) => {
  generator[name](argument).then((result) => send({ result }), fail)
})
process.once('disconnect', () => process.exit())
process.send?.('ready')
