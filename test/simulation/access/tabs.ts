// The users of the simulation of access, with the checks of what they experience. A `Tab` is honest. An `Intruder` keeps
// every grant that its user ever got, and tries it again after a removal.
import type { Client } from '../../../src/sdk/client/client.js'
import type {
  BusEvent,
  CarillonError,
  RefusedError,
  Subscription,
  TransportName,
} from '../../../src/sdk/client/public.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { type Clock, Process } from '../clock.js'
import { type Application, documentOf, documents } from './application.js'

export interface Site {
  readonly clock: Clock
  readonly application: Application
  readonly prng: Prng
  trace(text: string): void
  /** Reports a broken promise. The text begins with the name of the check and a colon. */
  fail(text: string): void
}

const transports: readonly TransportName[] = ['ws', 'ws', 'sse', 'poll']

/** The longest time between a token route's look at the table and the last use of its "no" for a publish. */
const maxResponseMs = 4600

/** Fails if the user gets a message that was published after the confirmation of the user's removal. */
const checkReceived = ({ application, fail }: Site, user: string, event: BusEvent): void => {
  if (event.type !== 'message') return
  const post = application.posts[Number(event.message['number'])]
  if (post && application.isRemovedSince(user, documentOf(event.channel), post.startedMs))
    fail(`receivedAfterRemoval: ${user} got message ${event.message['number']} of ${event.channel}`)
}

/** Publishes or reads the history, and fails if that succeeds although it began after the confirmation of a removal. */
const use = async (site: Site, bus: Client, user: string, document: string): Promise<void> => {
  const { clock, application, prng, fail } = site
  const startedMs = clock.ms
  const action = prng.pick(['publish', 'history', 'join'] as const)
  const start = async (): Promise<unknown> => {
    if (action === 'publish') return bus.publish(`${document}:typing`, {}, { timeoutMs: 8000 })
    if (action === 'history') return bus.history(document, { from: 'last', connectTimeoutMs: 8000 })
    const lists: object[] = []
    const room = bus.presence(document, { member: user, connectTimeoutMs: 8000, onChange: (list) => lists.push(list) })
    await room.ready
    clock.after(prng.integer(0, 10_000), clock.current, () => void room.close())
    if (lists.length === 0) throw new Error('the client was closed')
    return undefined
  }
  const error = await start().then(
    () => undefined,
    (error: CarillonError) => error,
  )
  if (!error && application.isRemovedSince(user, document, startedMs))
    fail(`usedAfterRemoval: ${user} could ${action} in ${document}`)
  const isDenied = error?.code === 'forbidden' || error?.code === 'unauthorized'
  if (isDenied && site instanceof Tab && !application.wasAbsent(user, document, startedMs - maxResponseMs))
    fail(`refusedWithPermission: ${user} could not ${action} in ${document}: ${error.message}`)
}

/** One subscription of a tab, and what it has got. */
interface Watch {
  readonly subscription: Subscription
  /** The channels that it has not been told to have lost. */
  channels: readonly string[]
  readonly received: Set<number>
  /** All messages that are published from then on are due. A gap moves it. */
  dueFromMs: number
}

export class Tab implements Site {
  readonly process: Process
  readonly clock: Clock
  readonly application: Application
  readonly prng: Prng
  readonly trace: Site['trace']
  readonly fail: Site['fail']
  readonly #bus: Client
  readonly #watches = new Set<Watch>()

  constructor(
    site: Site,
    readonly user: string,
  ) {
    this.clock = site.clock
    this.application = site.application
    this.prng = site.prng
    this.trace = site.trace
    this.fail = site.fail
    this.process = new Process(user)
    this.process.aheadMs = this.prng.pick([0, 0, -3_600_000, 3_600_000])
    this.#bus = this.application.connect(this.process, {
      transport: this.prng.pick(transports),
      token: ({ channels }) => this.application.requestTokens(user, channels),
      onError: (error) => {
        // A slow route can deliver a short token that has all but expired. The client rightly reports that, and goes on.
        if (error.message.includes('revoked')) this.fail(`errorShown: ${user} was shown ${error.message}`)
      },
    })
  }

  act(): void {
    const { prng } = this
    const [oldest] = this.#watches
    if (prng.chance(0.4)) void use(this, this.#bus, this.user, prng.pick(documents))
    else if (this.#watches.size < 4) this.#watch(prng.sample(documents, 1, 2))
    else if (oldest && prng.chance(0.2) && this.#watches.delete(oldest)) void oldest.subscription.close()
  }

  #watch(names: readonly string[]): void {
    const { clock, application, user } = this
    const createdMs = clock.ms
    const channels = names.map((name) => this.prng.pick([name, `${name}:typing`]))
    const checkLoss = (error: CarillonError): void => {
      const { channels: lost = [] } = error as RefusedError
      this.trace(`${user}'s subscription to ${channels} loses ${lost}: ${error.message}`)
      watch.channels = watch.channels.filter((channel) => !lost.includes(channel))
      const isJustified =
        lost.length > 0 && lost.every((channel) => application.wasAbsent(user, documentOf(channel), createdMs))
      if (!isJustified) this.fail(`endedWithPermission: ${user} lost ${lost} of ${channels}: ${error.message}`)
    }
    const onEvent = (event: BusEvent): void => {
      checkReceived(this, user, event)
      if (event.type === 'gap') watch.dueFromMs = clock.ms
      else watch.received.add(Number(event.message['number']))
    }
    const subscription = this.#bus.subscribe(channels, onEvent, {
      onRemoved: checkLoss,
      onError: (error) => {
        checkLoss(error)
        this.#watches.delete(watch)
        const isWhole = watch.channels.length === 0 || watch.dueFromMs === Number.POSITIVE_INFINITY
        if (!isWhole) this.fail(`endedWithPermission: ${user} lost ${watch.channels} together with other channels`)
      },
      onStatus: ({ type }) => {
        if (type === 'connected' && watch.dueFromMs === Number.POSITIVE_INFINITY) watch.dueFromMs = clock.ms
      },
    })
    const watch: Watch = { subscription, channels, received: new Set(), dueFromMs: Number.POSITIVE_INFINITY }
    this.#watches.add(watch)
  }

  /** Returns what is wrong with the subscriptions, once all faults have ended. */
  findLack(): string | undefined {
    for (const { channels, received, dueFromMs } of this.#watches) {
      if (dueFromMs === Number.POSITIVE_INFINITY) return `stuck: ${this.user}'s subscription to ${channels} never began`
      if (!channels.every((channel) => this.application.isMember(this.user, documentOf(channel))))
        return `notTold: ${this.user} was not told of the loss of one of ${channels}`
      const number = this.application.posts.findIndex(
        (post, each) =>
          post.isAcknowledged && post.startedMs > dueFromMs && channels.includes(post.channel) && !received.has(each),
      )
      if (number >= 0) return `skipped: ${this.user}'s subscription to ${channels} lacks message ${number}`
    }
    return undefined
  }
}

export class Intruder {
  readonly process = new Process('intruder')

  constructor(private readonly site: Site) {}

  /** Uses the newest tokens that the user has had for a document, at one node and without calling the route. */
  intrude(user: string, document: string, host: string): void {
    const { clock, application, prng } = this.site
    const [token, grant] = [user, user + document].map((key) => application.latestGrants.get(key))
    if (!token || !grant) return
    const stolen = prng.chance(0.2) ? application.longTokens.get(user) : () => ({ token, grants: [grant] })
    const bus = application.connect(this.process, {
      servers: [`http://${host}`],
      transport: prng.pick(transports),
      token: stolen,
    })
    for (const channel of [document, `${document}:typing`])
      bus.subscribe(channel, (event) => checkReceived(this.site, user, event))
    // A node serves a cursor from its own memory, also while it cannot reach the others.
    const startedMs = clock.ms
    const checkReplayed = ({ type }: BusEvent): void => {
      if (type === 'message' && application.isRemovedSince(user, document, startedMs))
        this.site.fail(`usedAfterRemoval: ${user} could replay ${document} at ${host}`)
    }
    bus.subscribe([document, `${document}:typing`], checkReplayed, { from: application.firstId })
    for (const ms of [0, prng.integer(0, 2000)])
      clock.after(ms, this.process, () => void use(this.site, bus, user, document))
    clock.after(prng.integer(2500, 6000), this.process, () => void bus.close())
  }
}
