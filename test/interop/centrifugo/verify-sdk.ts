// Runs `carillon verify` with all faults, and beside it centrifuge-js in both encodings: unmodified, behind HAProxy,
// and with connection and subscription tokens that expire. The checker of `verify` judges what the SDK has told its
// application.
import { randomBytes } from 'node:crypto'
import type { Test } from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../src/index.js'
import type { Options } from '../../../src/server/config/options.js'
import { choosePlacements, planNodes } from '../../../src/tools/cli/local-nodes.js'
import { formatVerdict } from '../../../src/tools/cli/verify.js'
import type { HistoryRecord } from '../../../src/tools/verify/checker/history.js'
import { HistoryIndex } from '../../../src/tools/verify/checker/history-index.js'
import { checkHistory } from '../../../src/tools/verify/checker/verdict.js'
import { computeChecksum, nameFinalMessage, type RunContext } from '../../../src/tools/verify/context.js'
import { ProxyNetwork } from '../../../src/tools/verify/fault-network.js'
import { faultKinds } from '../../../src/tools/verify/faults.js'
import { verify } from '../../../src/tools/verify/run.js'
import { type Encoding, encodings, Sdk, textOf } from '../../support/centrifugo.js'
import { compare } from '../../support/compare.js'
import { limitsEnv, production } from '../../support/limits.js'
import { seed } from '../../support/seed.js'
import { until } from '../../support/until.js'
import { startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'

interface Plan {
  readonly seconds: number
  /** The node options that decide when messages expire. */
  readonly ages: Partial<Pick<Options, 'retentionSeconds' | 'channelRetention' | 'presenceTimeout'>>
  readonly tokenSeconds: number
}

const [jwtSecret, apiKey] = [randomBytes(32).toString('hex'), randomBytes(24).toString('hex')]

/** A `recovered: false`, and when the client had last received a position before it. */
interface Failure {
  readonly subscriber: string
  readonly sinceMs: number
  readonly atMs: number
  /** What the SDK has told its application in between. */
  readonly events: readonly string[]
}

/**
 * One SDK with a busy and a silent channel. The checker sees a new subscriber after each `recovered: false`, because
 * the application starts over then. Within one subscriber, nothing is excused by a gap that comes before it.
 */
class Guest {
  readonly lines: HistoryRecord[] = []
  readonly failures: Failure[] = []
  readonly counts = { tokens: 0, subscriptionTokens: 0, connections: 0, recoveries: 0 }
  readonly ready: Promise<unknown>
  /** True once it has the last message, or has been told of a loss after that message was published. */
  isDone = false
  readonly #events: { readonly at: number; readonly text: string }[] = []
  #node = ''
  #starts = 0

  constructor(
    t: Test,
    url: string,
    private readonly encoding: Encoding,
    private readonly channel: string,
    private readonly context: RunContext,
    tokenSeconds: number,
  ) {
    const noteNode = (node: unknown): void => {
      this.#node = String(node)
    }
    const websocket = class extends WebSocket {
      constructor(...given: ConstructorParameters<typeof WebSocket>) {
        super(...given)
        this.on('upgrade', ({ headers }) => noteNode(headers['x-node']))
      }
    }
    const silent = `${context.room}-silent`
    const grant = (subscribe: string, count: 'tokens' | 'subscriptionTokens') => async () => {
      this.counts[count]++
      return await signToken({ sub: `${encoding} ${channel}`, subscribe }, jwtSecret, { expiresIn: tokenSeconds })
    }
    const getToken = grant(silent, 'tokens')
    const timing = { minReconnectDelay: 100, maxReconnectDelay: 2000, timeout: 5000 }
    const sdk = new Sdk(t, url, encoding, { websocket, getToken, ...timing })
    for (const type of ['connecting', 'connected', 'error'] as const) sdk.client.on(type, this.#log(type))
    sdk.client.on('connected', () => this.counts.connections++)
    sdk.client.on(
      'disconnected',
      ({ code, reason }) => code === 0 || t.fail(`disconnected for good: ${code} ${reason}`),
    )
    this.ready = Promise.all([
      this.#subscribe(sdk, channel, { getToken: grant(channel, 'subscriptionTokens') }),
      this.#subscribe(sdk, silent),
    ])
  }

  get #at() {
    const subscriber = `${this.encoding} ${this.channel} #${this.#starts}`
    return { at: this.context.recorder.now, subscriber, node: this.#node, transport: 'centrifuge-js' }
  }

  #log(type: string) {
    return (details: object): void => {
      const { at, node } = this.#at
      this.#events.push({ at, text: `${at} ${node} ${type} ${JSON.stringify(details)}` })
    }
  }

  #subscribe(sdk: Sdk, channel: string, options = {}): Promise<unknown> {
    const subscription = sdk.client.newSubscription(channel, options)
    let sinceMs = 0
    for (const type of ['subscribing', 'error'] as const) subscription.on(type, this.#log(type))
    subscription.on('subscribed', ({ wasRecovering, recovered, streamPosition }) => {
      const { at, subscriber } = this.#at
      const events = this.#events.filter((each) => each.at >= sinceMs).map(({ text }) => text)
      if (recovered) this.counts.recoveries++
      else if (wasRecovering)
        this.failures.push({ subscriber: `${subscriber} on ${channel}`, sinceMs, atMs: at, events })
      if (!recovered && channel === this.channel) this.#startOver(wasRecovering, streamPosition?.epoch ?? '')
      sinceMs = at
    })
    subscription.on('publication', ({ data }) => {
      const text = textOf(data)
      const { message_id: id, n: message } = JSON.parse(text)
      const sum = computeChecksum(text.replace(`"message_id":"${id}",`, ''))
      // The JSON build of the SDK parses the payload, so its exact bytes cannot be checked.
      const exactSum = this.encoding === 'json' ? computeChecksum(this.context.texts.get(message) ?? '') : sum
      this.lines.push({ type: 'deliver', ...this.#at, message, id, channel, sum: exactSum })
      sinceMs = this.#at.at
      if (message !== nameFinalMessage(channel)) return
      this.isDone = true
      this.lines.push({ type: 'done', ...this.#at, complete: true })
    })
    subscription.subscribe()
    return subscription.ready()
  }

  #startOver(hasGap: boolean, cursor: string): void {
    if (hasGap) this.lines.push({ type: 'gap', ...this.#at, reason: 'recovered: false' })
    this.isDone ||= this.context.texts.has(nameFinalMessage(this.channel))
    this.#starts++
    this.lines.push({ type: 'subscribe', ...this.#at, channels: [this.channel], from: 'now' })
    this.lines.push({ type: 'position', ...this.#at, cursor })
  }
}

export const verifySdk = async (t: Test, { seconds, ages, tokenSeconds }: Plan): Promise<void> => {
  const placements = await choosePlacements({ nodes: 3 })
  const network = new ProxyNetwork(placements)
  await network.open()
  // Only an admin sees whether the cluster has recovered from one fault, before the next begins.
  const apiKeyFile = `${t.testdir({ keys: `${apiKey} admin publish=* subscribe=* patterns occupancy revoke purge` })}/keys`
  const access = { auth: 'jwt', jwtSecret, jwtLeeway: 0, apiKeyFile, trustProxy: ['127.0.0.1'] } as const
  const retention = { ...ages, retentionCount: 100_000, heartbeatInterval: 2 }
  const options = { logLevel: 'warn', trackChannels: ['verify-*:*'], ...access, ...retention } as const
  const env = { ...process.env, ...limitsEnv({ ...production.pauseDetection, ...production.loadShedding }) }
  const plans = planNodes(placements, options, { env, getProxyPort: (name) => network.getPort(name) })
  const namingNodes = (text: string) =>
    text.replace(
      'backend carillon\n    #',
      'backend carillon\n    http-after-response set-header X-Node %[srv_name]\n    #',
    )
  const url = await startProxy(
    Site.bare(t),
    'haproxy',
    plans.map(({ url }) => url),
    namingNodes,
  )
  const guests: Guest[] = []
  let history: readonly HistoryRecord[] = []
  const start = async (context: RunContext): Promise<void> => {
    history = context.recorder.lines
    for (const encoding of encodings)
      for (const channel of context.channels) guests.push(new Guest(t, url, encoding, channel, context, tokenSeconds))
    await Promise.all(guests.map(({ ready }) => ready))
  }
  const sum = (name: keyof Guest['counts']): number => guests.reduce((total, { counts }) => total + counts[name], 0)
  const end = async (): Promise<void> => {
    await until('each SDK is done', () => guests.every(({ isDone }) => isDone))
  }
  const load = { rate: 40, channels: 3, subscribers: 3, publishers: 2, durationMs: 1000 * seconds }
  const run = {
    tenant: 'main',
    token: apiKey,
    seed: `${seed}`,
    faults: faultKinds,
    signal: new AbortController().signal,
  }
  const own = await verify({ nodes: { plans, network }, ...load, ...run, guests: { start, end } })
  t.ok(own.ok, 'the clients of verify find no violation', { report: formatVerdict(own) })
  t.ok(
    history.some(({ type }) => type === 'view'),
    'verify could watch the views',
  )

  const lines = [...history, ...guests.flatMap((guest) => guest.lines)].sort((a, b) => a.at - b.at)
  const verdict = checkHistory(lines)
  const failures = guests.flatMap((guest) => guest.failures)
  // A subscriber that ends with `recovered: false` is not stuck. `end` has checked that each SDK has got to the end.
  const found = verdict.rows.filter(({ kind, found }) => found > 0 && kind !== 'stuck')
  t.strictSame(found, [], 'the SDK has lost, repeated and reordered nothing')
  const { periods } = new HistoryIndex(lines)
  const hasCause = ({ sinceMs, atMs }: Failure): boolean =>
    periods.totalOutages.some(({ from, to }) => from <= atMs && to >= sinceMs)
  t.strictSame(
    failures.filter((each) => !hasCause(each)),
    [],
    'each recovered: false has a cause',
    { faults: history.filter(({ type }) => type === 'fault').map((line) => JSON.stringify(line)) },
  )
  compare(t, sum('tokens'), '>=', 2 * guests.length, 'tokens were refreshed')
  compare(t, sum('subscriptionTokens'), '>=', 2 * guests.length, 'subscription tokens were refreshed')
  const deliveries = guests.flatMap((guest) => guest.lines).filter(({ type }) => type === 'deliver').length
  const figures = {
    deliveries,
    connections: sum('connections'),
    recoveries: sum('recoveries'),
    subscriptionTokens: sum('subscriptionTokens'),
  }
  t.comment(JSON.stringify({ seed, ...figures, notRecovered: failures.length, faults: own.faults }))
}
