// A scripted cluster that sends webhooks to an endpoint, in virtual time with the default timeouts.
import type { OccupancyTracker } from '../../../src/core/occupancy/tracker.js'
import { type WebhookBatch, WebhookFeed, type WebhookResponse } from '../../../src/core/occupancy/webhook-feed.js'
import { ScriptedNetwork, type ScriptedNode } from '../../support/scripted-network.js'
import { StoredState } from '../../support/stored-state.js'

export const tracking = { trackUsers: true, trackChannels: ['feed:*'] }
const stepMs = 200

export const trackerOf = (node: ScriptedNode) => node.engine.occupancy as OccupancyTracker

/** Connects a user. Returns the function that disconnects it. */
export const enter = (node: ScriptedNode, user: string, channels: string[] = [], tenant = 'main') => {
  const names = trackerOf(node).enter(tenant, channels, user)
  return () => trackerOf(node).leave(names, false)
}

/** Three members that can send webhooks, and their endpoint. The member `a` is the oldest. */
export class WebhookCluster {
  readonly net = new ScriptedNetwork()
  readonly state = new StoredState()
  readonly feeds = new Map<ScriptedNode, WebhookFeed>()
  readonly requests: (WebhookBatch & { readonly from: string; readonly ms: number; readonly status: number })[] = []
  readonly nodes: [ScriptedNode, ScriptedNode, ScriptedNode]
  isDown = false
  namesVersion = true
  hasMismatch = false
  /** Acts like a firewall in front of the endpoint. A request passes if this returns undefined. */
  intercept: (batch: WebhookBatch) => WebhookResponse | undefined = () => undefined

  constructor() {
    const a = this.add('a')
    this.nodes = [a, this.add('b', a), this.add('c', a)]
  }

  add(name: string, via?: ScriptedNode, aheadMs = 0): ScriptedNode {
    this.net.pass(1)
    const node = this.net.add(name, { ...tracking, founder: !via, quorum: 2 }, aheadMs)
    this.feeds.set(node, new WebhookFeed(trackerOf(node)))
    if (!via) return node
    this.net.link(via, node)
    this.net.until(() => node.engine.ready)
    return node
  }

  stop(node: ScriptedNode): void {
    const { net } = this
    this.feeds.delete(node)
    trackerOf(node).isStopping = true
    net.until(() => trackerOf(node).mayLeave)
    for (const type of ['drain', 'leave'] as const) net.step(node, { type })
    net.until(() => node.engine.hasLeft)
    net.kill(node)
  }

  pass(seconds: number): void {
    for (let ms = 0; ms < seconds * 1000; ms += stepMs) {
      this.net.pass(stepMs)
      for (const [{ up, name, now }, feed] of this.feeds) {
        const batch = up && feed.next(now.ms, this.hasMismatch)
        if (!batch) continue
        const response = this.isDown ? { status: 0 } : (this.intercept(batch) ?? this.deliver(batch))
        this.requests.push({ ...batch, from: name, ms: now.ms, status: response.status })
        feed.settle(response, now.ms)
      }
    }
  }

  deliver({ body }: WebhookBatch): WebhookResponse {
    const status = this.state.apply(JSON.parse(body).events)
    return { status, storedVersion: this.namesVersion ? this.state.version : undefined }
  }

  get users(): string {
    return this.state.names.map((name) => name.replace('main user ', '')).join(' ')
  }
}

/** Returns a cluster whose endpoint knows one user at each node. */
export const start = () => {
  const cluster = new WebhookCluster()
  const [a, b, c] = cluster.nodes
  const leave = { ann: enter(a, 'ann'), bo: enter(b, 'bo'), cy: enter(c, 'cy') }
  cluster.pass(40)
  cluster.state.events.length = 0
  cluster.requests.length = 0
  return { cluster, net: cluster.net, state: cluster.state, a, b, c, leave }
}
