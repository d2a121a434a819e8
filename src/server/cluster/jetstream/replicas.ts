// Chooses the number of replicas for new JetStream streams, and finds existing streams that have too few.
import type { StreamInfo } from '@nats-io/jetstream'
import type { NatsConnection, ServerInfo } from '@nats-io/transport-node'
import type { NatsAccess } from './nats.js'

/** The number of replicas on a NATS cluster, unless `--jetstream-replicas` sets another. */
const clusterReplicas = 3

/**
 * Returns how many replicas to request for a new JetStream stream. `configured` is `--jetstream-replicas`. The servers
 * that are up are not counted, because a stream that is created during an outage would have too few replicas for ever.
 */
export const chooseReplicas = (connection: NatsConnection | undefined, configured: number): number => {
  if (configured > 0) return configured
  // A server without JetStream, or with a domain, may be a leaf node that passes the request on to a cluster.
  const { jetstream, cluster, domain }: Partial<ServerInfo & { domain: string }> = connection?.info ?? {}
  const isSingleServer = jetstream && !cluster && !domain
  return isSingleServer ? 1 : clusterReplicas
}

/** How many JetStream streams have a warning at one time. */
export const maxWarnedStreams = 10

/**
 * The JetStream streams that have fewer replicas than a new one would get. A node does not change them, because further
 * replicas take space on other servers, and NATS must copy the stream to them.
 */
export class UnderReplicatedStreams {
  readonly #warnings = new Map<string, string>()

  constructor(
    private readonly configured: number,
    private readonly log: (warning: string) => void,
  ) {}

  get warnings(): readonly string[] {
    return [...this.#warnings.values()]
  }

  /** Adds or removes the warning about this JetStream stream, and logs a new one. */
  check({ config, cluster }: StreamInfo): void {
    const { name, num_replicas: replicas } = config
    const wanted = this.configured || (cluster?.name ? clusterReplicas : 1)
    if (replicas >= wanted) {
      this.#warnings.delete(name)
      return
    }
    if (this.#warnings.has(name) || this.#warnings.size >= maxWarnedStreams) return

    const remedy = `run "nats stream edit ${name} --replicas=${wanted}", or set --jetstream-replicas ${replicas}`
    const warning = `the JetStream stream ${name} has ${replicas} of ${wanted} replicas: ${remedy}`
    this.#warnings.set(name, warning)
    this.log(warning)
  }

  /** Checks the JetStream streams with a warning again, so that the warning ends when an operator has acted. */
  async recheck({ nats, manager }: NatsAccess): Promise<void> {
    const { JetStreamApiError, JetStreamApiCodes } = nats.jetstream
    for (const name of [...this.#warnings.keys()]) {
      try {
        this.check(await manager.streams.info(name))
      } catch (error) {
        const isDeleted = error instanceof JetStreamApiError && error.code === JetStreamApiCodes.StreamNotFound
        if (isDeleted) this.#warnings.delete(name)
      }
    }
  }
}
