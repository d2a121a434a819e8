// Assembles the client-facing HTTP server from the routes of all protocols.

import { RetentionRules } from '../../core/channels/retention-rules.js'
import { capacityMargin } from '../../core/memory/usage.js'
import type { CounterValues } from '../../core/metric-names.js'
import { type CoreOptions, coreDefaults } from '../../core/options.js'
import { createInspection, type InspectedParts } from '../admin/inspect/routes.js'
import type { Numbers, Snapshot } from '../admin/metrics.js'
import { purgeRoute } from '../admin/purge.js'
import { revokeRoute } from '../admin/revoke.js'
import { Admin, type AdminParts } from '../admin/routes.js'
import type { HttpOptions } from '../http/limits.js'
import type { TransportCounts } from '../http/push/subscription.js'
import type { Route } from '../http/request.js'
import { HttpServer, type HttpServerOptions } from '../http/server.js'
import { centrifugoRoute } from '../protocols/centrifugo/route.js'
import { occupancyRoutes } from '../protocols/native/occupancy.js'
import { nativeRoutes } from '../protocols/native/routes.js'
import { trytonRoutes } from '../protocols/tryton/index.js'
import { type Address, isLoopback } from '../runtime/address.js'
import { resolveAddresses } from '../runtime/listening.js'
import type { Tls } from '../runtime/tls.js'
import { version } from '../runtime/version.js'
import type { PortMemory } from './memory-budget.js'

export interface ClientPortOptions extends AdminParts, Omit<HttpServerOptions, 'privateCounters' | 'clientPort'> {
  /** The options of the node's core, which say how long each channel retains its messages. */
  readonly core?: CoreOptions
  readonly adminListen?: Address | undefined
  readonly healthListen?: Address | undefined
  /** Enables the routes that concern the whole cluster, such as `/clients`. */
  readonly inspected?: InspectedParts
}

/**
 * The settings in which the admin port differs from the client port. It allows only a few connections, because only
 * operators use it, and no cross-origin requests.
 */
const adminSettings: Partial<HttpOptions> = { maxConnections: 64, corsOrigins: [] }

/**
 * The settings in which the health port differs from the client port. Probes pass through no proxy, so a client must
 * not escape throttling by sending `X-Forwarded-For`.
 */
const healthSettings: Partial<HttpOptions> = { corsOrigins: [], trustProxy: [], proxyHops: 0 }

interface PrivatePort {
  readonly server: HttpServer
  readonly address: Address
  readonly settings: Partial<HttpOptions>
}

/** The HTTP server for clients, with all protocols mounted on it, and the optional admin and health ports. */
export class ClientPort {
  readonly server: HttpServer
  readonly admin: Admin
  readonly #siblings: AdminParts['siblings']
  /** The port on which the server actually listens, which matters if the options ask for port 0. */
  port = 0
  /**
   * True if clients can reach this node: it has its own client port, or is attached to the HTTP server of the
   * application that embeds it.
   */
  isReachable = false
  /** The admin and health ports. Each has its own accept queue, which a reconnect storm of clients cannot fill. */
  readonly #privatePorts: PrivatePort[] = []

  constructor({
    node,
    options,
    core = coreDefaults,
    authenticator,
    adminListen,
    healthListen,
    tls,
    inspected,
    ...parts
  }: ClientPortOptions) {
    this.#siblings = parts.siblings
    this.server = new HttpServer({ node, options, authenticator, tls })
    const { context, pushRegistry } = this.server
    this.admin = new Admin(context, () => this.state(), parts, inspected && createInspection(this.server, inspected))

    context.router.add([
      ...nativeRoutes(pushRegistry, this.admin.directory),
      ...occupancyRoutes(authenticator !== undefined),
      centrifugoRoute(pushRegistry, new RetentionRules(core)),
      ...trytonRoutes,
      ...(inspected ? [revokeRoute, purgeRoute].map((route) => route(this.server, inspected.surveys)) : []),
      ...this.admin.clientPortRoutes,
    ])

    const addPort = (
      address: Address,
      routes: readonly Route[],
      settings: Partial<HttpOptions>,
      more: Pick<HttpServerOptions, 'tls' | 'clientPort'>,
    ): void => {
      const portOptions = { ...options, ...settings }
      const server = new HttpServer({ node, options: portOptions, privateCounters: context.counters, ...more })
      server.context.router.add(routes)
      this.#privatePorts.push({ server, address, settings })
    }
    // An admin port on loopback uses plain HTTP: TLS would protect nothing there, and would complicate scripts.
    if (adminListen)
      addPort(adminListen, this.admin.adminPortRoutes, adminSettings, {
        tls: isLoopback(adminListen.host) ? undefined : tls,
      })
    // Health is no secret, and a TLS handshake would cost more CPU time than the probe itself.
    if (healthListen)
      addPort(healthListen, this.admin.healthPortRoutes, healthSettings, { clientPort: this.server.connections })
  }

  /**
   * Listens on the port at each address. If the node has worker processes, `addresses` is empty, because each worker
   * opens the port itself later.
   */
  async listen(addresses: readonly string[], port: number): Promise<{ readonly port: number }> {
    this.port = addresses.length === 0 ? port : await this.server.listen(addresses, { port })
    this.isReachable = this.port !== 0
    for (const { server, address } of this.#privatePorts)
      await server.listen(await resolveAddresses(address.host), { port: address.port })
    return { port: this.port }
  }

  applyConfig(options: HttpOptions, tls: Tls | undefined): void {
    this.server.applyConfig(options, tls)
    for (const { server, settings } of this.#privatePorts) server.applyConfig({ ...options, ...settings }, tls)
  }

  /**
   * Stops accepting connections, and closes each open connection after its current response, or after `graceMs` at the
   * latest.
   */
  async close(graceMs: number): Promise<void> {
    this.server.context.authenticator?.close?.()
    await Promise.all([this.server.close(graceMs), ...this.#privatePorts.map(({ server }) => server.close(0))])
  }

  /** Returns the memory that the client port holds. */
  measureMemory(): PortMemory {
    const { connections, context, pushRegistry } = this.server
    const { queuedBytes } = connections.socketBuffers.usage.total
    return {
      userBytes: connections.memory.userBytes,
      transitBytes: context.inbound.bytes + queuedBytes + pushRegistry.compressor.bytes,
    }
  }

  /** Returns the counters of the port, of its push connections and of the authenticator, for the node's status. */
  counters(): CounterValues {
    const { context, connections, pushRegistry } = this.server
    return {
      ...context.counters.counters(),
      http_connections: connections.size,
      moved: this.server.moved,
      ...pushRegistry.counters(),
      ...context.authenticator?.counters?.(),
    }
  }

  /** Returns the state of the node with all its processes. Throws NodeError while the node is starting. */
  state(): Snapshot {
    return this.#siblings?.wholeNode ?? this.snapshot()
  }

  /** Returns the state of this process. Throws NodeError while the node is starting. */
  snapshot(): Snapshot {
    const { context, connections, pushRegistry, subscribers } = this.server
    const { requests, refusals, disconnects, limits } = context.counters
    const status = context.node.status()

    const connectionCapacity = Math.ceil(context.options.maxConnections * (1 - capacityMargin)) - connections.size
    const { capacity_memory = 0, capacity_subscribers = 0, max_memory = 0 } = status.gauges
    const capacities = {
      streaming_connections: pushRegistry.capacity,
      connections: connectionCapacity,
      connection_memory: connections.memory.userCapacity,
      memory: capacity_memory,
      subscribers: capacity_subscribers,
    }
    const capacity = Math.max(0, Math.min(...Object.values(capacities)))

    const byTransport = (name: keyof TransportCounts): Numbers =>
      Object.fromEntries([...pushRegistry.counts].map(([transport, counts]) => [transport, counts[name]]))
    return {
      version,
      status: { ...status, counters: { ...status.counters, ...this.counters() } },
      traffic: {
        requests,
        refusals,
        disconnects,
        limits,
        queueDelayMs: context.workQueue.delayMs,
        connections: connections.size,
        subscribers,
        polls: subscribers - pushRegistry.openCount,
        capacity,
        reached: Object.entries(capacities).flatMap(([limit, left]) => (left > 0 ? [] : limit)),
        maxima: {
          streaming_connections: context.options.maxStreamingConnections,
          connections: context.options.maxConnections,
          memory: max_memory,
        },
        pushConnections: byTransport('open'),
        delivered: byTransport('delivered'),
      },
    }
  }
}
