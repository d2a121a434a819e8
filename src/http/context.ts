import type { AdminAccess } from '../admin/access.js'
import type { AdminRoutes } from '../admin/routes.js'
import type { Bus } from '../core/bus.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import type { WriteBatch } from '../runtime/write-batch.js'
import type { AllowedHosts } from './access/allowed-hosts.js'
import type { Authenticator } from './access/authenticator.js'
import type { TrustedProxies } from './access/client-address.js'
import type { Cors } from './access/cors.js'
import type { PublishRate } from './access/publish-rate.js'
import type { Connections } from './connections.js'
import type { Counters } from './counters.js'
import type { RepeatedPolls } from './fast-path/fast-request.js'
import type { KnownHeads } from './fast-path/known-heads.js'
import type { Inbound } from './inbound.js'
import type { HttpOptions } from './limits.js'
import type { ResponseQueue, Responses } from './response.js'
import type { Streams } from './streaming/streams.js'

/** Shared by all requests of a server. It has no getters, because they would slow down access to every member. */
export interface ServerContext {
  readonly bus: Bus
  /** Undefined if everyone may publish and read. */
  readonly authenticator: Authenticator | undefined
  readonly options: HttpOptions
  readonly replies: Responses
  readonly knownHeads: KnownHeads
  readonly repeatedPolls: RepeatedPolls
  readonly cors: Cors
  readonly allowedHosts: AllowedHosts
  readonly inbound: Inbound
  readonly connections: Connections
  readonly streams: Streams
  readonly responseQueue: ResponseQueue
  readonly writeBatch: WriteBatch
  readonly workQueue: WorkQueue
  readonly publishRate: PublishRate
  readonly trustedProxies: TrustedProxies
  readonly counters: Counters
  readonly adminRoutes: AdminRoutes
  readonly adminAccess: AdminAccess
}
