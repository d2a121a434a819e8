// One app in a story: a client in a driver, the network that connects it to a node, and the backend that it calls.
import { host } from '../../support/free-port.js'
import { serve } from '../../support/serve.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import type { Teardown } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import type { Cluster, Position } from './cluster.js'
import type { AppEvent, Command, Driver, SubscribeOptions } from './driver.js'
import { formatEvent } from './transcript.js'

export interface AppOptions {
  /** The default is the app's name. */
  readonly user?: string
  /** The node to which the app connects first. The default is 0. */
  readonly node?: number
  /** The claims `info` of the connection's tokens, and of the subscriptions' tokens. */
  readonly connInfo?: object
  readonly chanInfo?: object
  /** The lifetimes of the first tokens, in seconds. All later tokens last an hour. */
  readonly connectionTokenSeconds?: readonly number[]
  readonly subscriptionTokenSeconds?: readonly number[]
  /** If true, the user is signed out after the first token, so the backend issues no other. */
  readonly isSignedOutLater?: boolean
  readonly carillonClaims?: object
  /** What `getState` returns. The default is the channel's current position. */
  readonly position?: Position
}

export class App {
  /** All that the app has seen. Its calls to the backend are the events `getToken` and `getState`. */
  readonly events: AppEvent[] = []
  readonly send: (command: Command) => void
  readonly #awaited = new Set<AppEvent>()

  private constructor(
    readonly name: string,
    private readonly options: AppOptions,
    private readonly cluster: Cluster,
    private readonly network: TcpProxy,
    driver: Driver,
  ) {
    this.send = driver.addApp((event) => this.events.push(event))
  }

  /** Starts an app, which begins to connect. */
  static async start(t: Teardown, driver: Driver, cluster: Cluster, name: string, options: AppOptions): Promise<App> {
    const network = await TcpProxy.open(t)
    const app = new App(name, options, cluster, network, driver)
    const backend = await serve(t, async (request, response) => response.end(await app.#handleRequest(request.url)))
    app.goOnline(options.node ?? 0)
    app.send({ type: 'connect', url: `ws://${host}:${network.port}${cluster.path}`, backend: `http://${backend.host}` })
    return app
  }

  /** Waits for an event whose line contains this text, or matches this pattern. Each event satisfies only one wait. */
  async waitFor(text: string | RegExp): Promise<AppEvent> {
    const fits = (line: string): boolean => (typeof text === 'string' ? line.includes(text) : text.test(line))
    const matches = (event: AppEvent): boolean => !this.#awaited.has(event) && fits(formatEvent(event))
    const event = await until(`${this.name} sees "${text}"`, () => this.events.find(matches))
    this.#awaited.add(event)
    return event
  }

  async subscribe(channel: string, options: SubscribeOptions = {}): Promise<void> {
    this.send({ type: 'subscribe', channel, ...options })
    await this.waitFor(`${channel} subscribed`)
  }

  async unsubscribe(channel: string): Promise<void> {
    this.send({ type: 'unsubscribe', channel })
    await this.waitFor(`${channel} unsubscribed`)
  }

  /** Sends a command, and waits for its result or its error. */
  async call(command: Command): Promise<void> {
    this.send(command)
    await this.waitFor(`${command.channel} reply`)
  }

  /** Waits for a round trip to the node. By then, the app has seen what the node has sent before. */
  flush(): Promise<void> {
    return this.call({ type: 'history', channel: 'chat:flush', limit: 1, reverse: true })
  }

  /** Breaks the connection, and refuses new ones. */
  async goOffline(): Promise<void> {
    this.network.lay(undefined)
    this.network.cut()
    await this.waitFor('connecting code=1')
  }

  /** Leads the app's next connection to this node. */
  goOnline(node: number): void {
    this.network.lay(this.cluster.ports[node])
  }

  async #handleRequest(target = ''): Promise<string> {
    const { pathname, searchParams } = new URL(target, 'http://backend')
    const channel = searchParams.get('channel') ?? ''
    if (pathname === '/token') return this.#issueToken(channel)
    this.events.push({ type: 'getState', channel })
    return JSON.stringify(this.options.position ?? (await this.cluster.readPosition(channel)))
  }

  #issueToken(channel: string): string {
    const { user = this.name, connInfo, chanInfo, connectionTokenSeconds, subscriptionTokenSeconds } = this.options
    const issued = this.events.filter((event) => event.type === 'getToken' && event.channel === channel).length
    this.events.push({ type: 'getToken', channel })
    if (this.options.isSignedOutLater && issued > 0) return ''

    const lifetimeSeconds = (channel ? subscriptionTokenSeconds : connectionTokenSeconds)?.[issued] ?? 3600
    const info = channel ? chanInfo : connInfo
    return this.cluster.createToken({
      user,
      channel,
      lifetimeSeconds,
      info,
      carillonClaims: this.options.carillonClaims,
    })
  }
}
