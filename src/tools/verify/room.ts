// The presence workload of `carillon verify`: members that join and leave a room, and watchers that record its member
// lists. Each member also subscribes to a channel of its own, whose occupancy other watchers record.
import { once } from 'node:events'
import {
  type Client,
  connect,
  type Presence,
  type SubscriptionStatus,
  type TransportName,
} from '../../sdk/client/index.js'
import { presenceTimes } from './checker/presence.js'
import { attemptTimeoutMs, type RunContext, sleep } from './context.js'
import type { Prng } from './prng.js'

const transports: readonly TransportName[] = ['ws', 'sse', 'poll']

/** The number of members that are in the room at the same time. */
const slots = 6
const stayMs = { min: 1000, max: 6000 }
const maxReloadMs = 3000
/**
 * When a member switches tabs and the old tab explicitly leaves the room, both tabs stay open for this long first. On a
 * busy machine, the new tab's join could otherwise arrive after the old tab's leave.
 */
const overlapMs = 1000

/** One connection of a member, like the tab of a browser. */
interface Tab {
  readonly client: Client
  readonly room: Presence
  readonly transport: TransportName
  readonly route: Route
}

/** Which nodes a tab has used, according to its client's status reports. */
class Route {
  /** The URL of the tab's node. Undefined while the tab is between two nodes. */
  server: string | undefined
  /** The URLs of all nodes that the tab has connected to, or tried to. */
  readonly #tried = new Set<string>()
  #changedMs = 0

  /** If the tab has used several nodes, the milliseconds since it last connected or failed to. */
  get sinceFailoverMs(): number | undefined {
    return this.#tried.size > 1 ? Math.floor(performance.now() - this.#changedMs) : undefined
  }

  update(status: SubscriptionStatus): void {
    if (status.type === 'ended') return
    this.#tried.add(status.server)
    this.#changedMs = performance.now()
    const isBetweenNodes = status.type === 'waiting' && this.#tried.size > 1
    this.server = isBetweenNodes ? undefined : status.server
  }
}

/**
 * The simulated members of one presence room, and one watching client at each node. Members reload their page, switch
 * tabs and leave. They use the real client library, because presence relies on clients that fail over to another node.
 */
export class CheckedRoom {
  readonly #clients = new Set<Client>()
  readonly #watchers: Presence[] = []
  readonly #present = new Set<string>()
  readonly #stop = new AbortController()
  readonly #stopped = once(this.#stop.signal, 'abort')
  #simulations: Promise<unknown> = Promise.resolve()

  constructor(
    private readonly context: RunContext,
    private readonly tenant: string,
    private readonly random: Prng,
  ) {}

  /**
   * Starts the simulated members of the presence room, and the clients that watch its member list. No member leaves in
   * the last seconds of `durationMs`, so that the lists are usually up to date when the final check (`converge`)
   * begins.
   */
  start(durationMs: number): void {
    const { context, random } = this
    for (const { name, url } of context.targets) {
      const record = (members: readonly string[]): void =>
        context.recorder.add({ type: 'members', watcher: `the watcher at ${name}`, members })
      const onChange = ({ members }: Pick<Presence, 'members'>): void => record(members.map(({ id }) => id))
      record([])
      this.#watchers.push(this.#createClient([url], random.pick(transports)).presence(context.room, { onChange }))
      this.#watchOccupancy(name, url)
    }
    const leaveByMs = performance.now() + durationMs - presenceTimes.leave
    const all = Array.from({ length: slots }, (_, i) =>
      this.#simulateMembers(`m${i + 1}`, random.fork(`seat ${i}`), leaveByMs),
    )
    this.#simulations = Promise.all(all)
  }

  /**
   * Watches at one node which members' own channels (`room:member`) have a subscriber. The full list of those members
   * is recorded in the history at the start and after each change.
   */
  #watchOccupancy(node: string, url: string): void {
    const { room, recorder } = this.context
    const occupied = new Set<string>()
    const record = (): void =>
      recorder.add({ type: 'members', isOccupancy: true, watcher: `the watcher at ${node}`, members: [...occupied] })
    record()
    this.#createClient([url], 'poll').watchChannels(`${room}:*`, ({ type, channel }) => {
      const member = channel.slice(room.length + 1)
      if (type === 'occupied') occupied.add(member)
      else occupied.delete(member)
      record()
    })
  }

  /**
   * Waits until every client that watches the presence room lists exactly the members that are present, or until the
   * time allowed for presence updates has passed.
   */
  async converge(signal: AbortSignal): Promise<void> {
    this.#stop.abort()
    await this.#simulations
    const present = this.#present
    const isRight = ({ members }: Presence): boolean =>
      members.length === present.size && members.every(({ id }) => present.has(id))
    const endMs = performance.now() + presenceTimes.expire + presenceTimes.slack
    while (!signal.aborted && performance.now() < endMs) {
      if (this.#watchers.every(isRight)) return
      await sleep(100)
    }
  }

  async close(): Promise<void> {
    this.#stop.abort()
    await this.#simulations
    await Promise.all([...this.#clients].map((client) => client.close()))
  }

  /**
   * Simulates one member at a time until the run ends. Each member reloads its page and switches tabs at random, and
   * finally leaves. A new member then replaces it.
   */
  async #simulateMembers(slot: string, random: Prng, leaveByMs: number): Promise<void> {
    const { recorder, targets } = this.context
    const { signal } = this.#stop
    let memberNumber = 1
    let tab = await this.#openTab(`${slot}-${memberNumber}`, random)
    for (;;) {
      await sleep(random.between(stayMs.min, stayMs.max), signal)
      // After a failover, every second member stays until the checker's shorter limit for its leave applies again.
      const staysLonger = tab.route.sinceFailoverMs !== undefined && memberNumber % 2 === 1
      if (staysLonger) await sleep(presenceTimes.failover, signal)
      if (signal.aborted) return

      // Choose what the member does next. To change tabs, it opens the new tab before it closes the old tab.
      const member = `${slot}-${memberNumber}`
      const action = random.pick(['reload', 'change tabs', 'leave'] as const)
      const nextTab = action === 'change tabs' ? await this.#openTab(member, random) : undefined
      const leaves = action === 'leave' && performance.now() < leaveByMs
      const sendsLeave = (leaves || nextTab !== undefined) && random.chance(0.5)
      if (nextTab && sendsLeave) await sleep(overlapMs, signal)
      if (signal.aborted) return

      // Close the current tab.
      const { transport } = tab
      const { server, sinceFailoverMs } = tab.route
      const node = targets.find(({ url }) => url === server)?.name
      const phase = leaves ? 'left' : 'closed'
      recorder.add({ type: 'member', member, phase, transport, sendsLeave, node, sinceFailoverMs })
      if (nextTab) recorder.add({ type: 'member', member, phase: 'connected', transport: nextTab.transport })
      void tab.room.close({ grace: !sendsLeave })
      this.#clients.delete(tab.client)
      await tab.client.close()

      // Continue in the new tab, or else open a tab for the reloaded page or for the next member.
      if (leaves) {
        this.#present.delete(member)
        memberNumber++
      } else if (!nextTab) await sleep(random.between(0, maxReloadMs), signal)
      tab = nextTab ?? (await this.#openTab(`${slot}-${memberNumber}`, random))
    }
  }

  /**
   * Opens a connection that joins the presence room as `member`, and subscribes to that member's own channel. Resolves
   * when the member has joined, the join has failed, or the test ends.
   */
  async #openTab(member: string, random: Prng): Promise<Tab> {
    const { targets, recorder } = this.context
    const transport = random.pick(transports)
    const urls = targets.map(({ url }) => url)
    const client = this.#createClient(urls, transport)
    const route = new Route()
    const onStatus = (status: SubscriptionStatus): void => route.update(status)

    const room = client.presence(this.context.room, { member, onStatus })
    client.subscribe(`${this.context.room}:${member}`, () => {})
    const connected = room.ready.then(() => {
      this.#present.add(member)
      recorder.add({ type: 'member', member, phase: 'connected', transport })
    })
    // Ignore a failure to connect, because the client's error handler has already recorded it in the test's event log.
    await Promise.race([connected.catch(() => {}), this.#stopped])
    return { client, room, transport, route }
  }

  /** Creates a client that uses only the given servers and retries quickly. `close` closes all such clients. */
  #createClient(servers: readonly string[], transport: TransportName): Client {
    const backoff = { firstMs: 50, maxMs: 500 }
    const { tenant, context } = this
    const client = connect({
      servers,
      tenant,
      token: context.token,
      transport,
      discover: false,
      attemptTimeoutMs,
      backoff,
    })
    this.#clients.add(client)
    return client
  }
}
