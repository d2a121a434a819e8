// A workload of ephemeral messages, with its own checks. They go to the channels of the ordinary messages, so the other
// checkers prove that those are not weakened.

import { joinNames, patternName } from '../../../src/core/channels/names.js'
import { ephemeralLimits } from '../../../src/core/ephemeral/limits.js'
import type { DeliveredEphemeral, Effect } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { Violation } from '../checkers/violation.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { HoppingPoller } from './hopping-poller.js'
import { Subscription } from './subscription.js'

/** What this workload needs from the run. */
interface RunContext {
  readonly world: World
  readonly channels: readonly string[]
  readonly publishing: boolean
}

/** The content of a message. `to` are its channels, and `n` ascends for each sender. */
interface Content {
  readonly sender: string
  readonly n: number
  readonly to: string
}

/** How long the observers may need to follow their sources after the cluster has converged. */
const settleMs = 3000
/** In a healthy cluster, a message arrives within this time, also through a chain of observers and beside a flood. */
const arrivalMs = 1000

/** Enough time for a poller to read all values, one in each poll, and less than their time to live. */
const pollingMs = 2500

const parse = ({ tail }: DeliveredEphemeral): Content => JSON.parse(`{${tail}`)

/** Senders hop from node to node, and one of them floods. Each host has a listener. */
export class Ephemeral {
  readonly #listeners: Listener[]
  #poller: HoppingPoller | undefined
  #sent = 0

  constructor(
    private readonly run: RunContext,
    private readonly prng: Prng,
  ) {
    this.#listeners = run.world.hosts.map((host) => new Listener(run, prng, host))
    for (const sender of ['ann', 'bob']) this.#keepSending(sender, logUniform(prng, 10, 300), 3)
    if (prng.chance(0.3)) this.#keepSending('flooder', 500, 100)
    // From a certain rate, a busy node has a tick.
    if (prng.chance(0.5)) this.#keepSending('crowd', 100, 100)
    for (const host of run.world.hosts) this.#keepReportingLoad(host)
  }

  /** Gives a node a random load, and so ticks of any length, which differ between nodes and change at any moment. */
  #keepReportingLoad(host: Host): void {
    const { prng } = this
    const { world } = this.run
    world.schedule.after(logUniform(prng, 20, 2000), () => this.#keepReportingLoad(host))
    const { incarnation } = host
    const load = prng.pick([0, prng.between(0, 1), 1, 1, 1, 1])
    if (incarnation) world.whenRunning(incarnation, () => world.input(incarnation, { type: 'load', load }))
  }

  onExit(incarnation: Incarnation): void {
    for (const { subscription } of this.#listeners) subscription?.onExit(incarnation)
  }

  #keepSending(sender: string, everyMs: number, maxBurst: number): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(prng.between(0, 2 * everyMs), () => this.#keepSending(sender, everyMs, maxBurst))
    const channels = prng.sample(run.channels, 1, prng.chance(0.2) ? run.channels.length : 1)
    this.#send(prng.pick(run.world.hosts), sender, channels, prng.integer(1, maxBurst))
  }

  /** Sends `count` messages to a node. Like a client that retries, it sometimes sends them to a second node too. */
  #send(host: Host, sender: string, channels: readonly string[], count: number): number {
    const { prng } = this
    const { world } = this.run
    const channel = joinNames(channels)
    const padding = 'x'.repeat(sender === 'flooder' ? 1000 : 0)
    const messages = Array.from({ length: count }, () => {
      const n = this.#sent++
      const tail = JSON.stringify({ sender, n, to: channel, padding }).slice(1)
      return {
        tenant: 'd',
        channel,
        tail,
        attributes: '',
        producer: sender,
        sequence: n,
        ttlMs: ephemeralLimits.defaultTtlMs,
      }
    })
    const input = { type: 'publishEphemeral', publisher: {}, messages } as const
    for (const { incarnation } of prng.chance(0.1) ? [host, prng.pick(world.hosts)] : [host]) {
      if (incarnation) world.whenRunning(incarnation, () => world.input(incarnation, { ...input, principal: sender }))
    }
    return this.#sent - 1
  }

  /** Checks the ephemeral messages of a poll's response, and returns the response without them. */
  withoutEphemeral(incarnation: Incarnation, page: Effect & { type: 'page' }): typeof page {
    const { ephemeral = [], ...delivery } = page.delivery
    for (const message of ephemeral) checkDelivery(incarnation, message)
    for (const subscriber of page.subscribers) this.#poller?.onPage(subscriber, page.delivery)
    return { ...page, delivery }
  }

  /** Lets a sender at each node send beside a flood, and checks that the listeners and a poller get each sender's last message. */
  checkHealthy(): void {
    const { prng, run } = this
    const { schedule, hosts } = run.world
    const running = hosts.filter(({ incarnation }) => incarnation)
    const [channel = ''] = run.channels
    schedule.run(schedule.nowMs + settleMs)

    const poller = new HoppingPoller(run.world, prng.fork('poller'), running, channel)
    this.#poller = poller
    const startMs = schedule.nowMs
    const lastBySender = new Map<string, number>()
    for (let round = prng.integer(1, 4); round > 0; round--) {
      const floodCount = Math.ceil(ephemeralLimits.maxUserBytes / 1000)
      if (prng.chance(0.3)) this.#send(prng.pick(running), 'flooder', [channel], floodCount)
      for (const host of running) lastBySender.set(host.name, this.#send(host, host.name, [channel], 1))
      schedule.run(schedule.nowMs + prng.between(0, 60))
    }
    schedule.run(schedule.nowMs + arrivalMs)

    for (const { host, lastByKey, subscription } of this.#listeners) {
      // A subscription whose cursor names a lost origin gets a page at times, and misses what comes before it returns.
      const wasCatchingUp = subscription !== undefined && subscription.subscribedMs > startMs
      if (!host.incarnation || wasCatchingUp) continue
      for (const [sender, n] of lastBySender) {
        if (lastByKey.get(`${sender} ${channel}`) !== n)
          throw new Violation('ephemeral lost', `${host.name} has not delivered message ${n} of ${sender}`)
      }
    }

    schedule.run(schedule.nowMs + pollingMs)
    const { received } = poller
    for (const [sender, n] of lastBySender) {
      if (poller.newest.get(sender) !== n)
        throw new Violation('ephemeral lost', `no poll got message ${n} of ${sender}`)
    }
    schedule.run(schedule.nowMs + arrivalMs)
    poller.stop()
    if (poller.received > received)
      throw new Violation('ephemeral repeated', 'polls still get values in a quiet cluster')
  }
}

const checkDelivery = ({ host, engine }: Incarnation, message: DeliveredEphemeral): void => {
  const { channel, channels = [channel] } = message
  const published = parse(message).to.split('\n')
  const isRight = engine.ready && channels.every((name) => published.includes(name))
  if (!isRight) throw new Violation('ephemeral misdelivered', `${host.name} delivers ${JSON.stringify(message)}`)
}

/** A push subscriber of all channels, by name or by pattern, that returns to its host whenever it is disconnected. */
class Listener {
  subscription: Subscription | undefined
  /** The last `n` of each sender and list of channels that the host's current process has delivered. */
  readonly lastByKey = new Map<string, number>()
  #incarnation: Incarnation | undefined

  constructor(
    private readonly run: RunContext,
    private readonly prng: Prng,
    readonly host: Host,
  ) {
    this.#connect()
  }

  #connect(): void {
    const { prng, run, host } = this
    this.subscription = new Subscription(run.world, prng, {
      host,
      channels: prng.pick([run.channels, [patternName('c*')], [patternName('*'), ...run.channels]]),
      limit: 1000,
      from: () => 'now',
      onEmitted: () => {},
      onSubscribed: () => {},
      onDelivery: () => {},
      onEphemeral: (incarnation, { ephemeral = [] }) => this.#check(incarnation, ephemeral),
      onEnd: () => run.world.schedule.after(logUniform(prng, 20, 500), () => this.#connect()),
    })
  }

  #check(incarnation: Incarnation, messages: readonly DeliveredEphemeral[]): void {
    if (incarnation !== this.#incarnation) this.lastByKey.clear()
    this.#incarnation = incarnation
    for (const message of messages) {
      checkDelivery(incarnation, message)
      const { sender, n, to } = parse(message)
      const last = this.lastByKey.get(`${sender} ${to}`) ?? -1
      if (n <= last)
        throw new Violation('ephemeral order', `${this.host.name} delivers ${n} of ${sender} after ${last}`)
      this.lastByKey.set(`${sender} ${to}`, n)
    }
  }
}
