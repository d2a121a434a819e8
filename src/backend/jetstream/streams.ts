import type { NodeConnectionOptions } from '@nats-io/transport-node'
import { Engine } from '../../core/engine.js'
import { JetStreamLog } from '../../core/jetstream/jetstream-log.js'
import type { LogEvent } from '../../core/jetstream/port.js'
import type { CoreOptions } from '../../core/options.js'
import type { Effect } from '../../core/protocol.js'
import { clock, random } from '../../runtime/clock.js'
import type { Backend, BackendOptions } from '../backend.js'
import { JetStreamClient } from './client.js'
import { loadNats, type Nats } from './nats.js'
import { connectionOptions, type JetStreamOptions } from './settings.js'

/** The backend for NATS JetStream. */
export class JetStreamBackend implements Backend {
  readonly counters = {}
  readonly warnings = []
  readonly founds = true
  readonly #client: JetStreamClient

  constructor(
    nats: Nats,
    connection: NodeConnectionOptions,
    options: JetStreamOptions,
    { step, report }: BackendOptions,
  ) {
    const heard = (event: LogEvent): void => step({ type: 'log', event })
    this.#client = new JetStreamClient({ nats, connection, options, heard, report })
  }

  listen(): Promise<undefined> {
    return Promise.resolve(undefined)
  }

  engine(options: CoreOptions): Engine {
    return new Engine({ options, random, now: clock.now(), Log: JetStreamLog })
  }

  /** Nodes on JetStream have no peers, so there is no certificate to replace. */
  renew(): void {}

  begin(): void {
    void this.#client.connect()
  }

  carryOut(effect: Effect): void {
    if (effect.type === 'log') this.#client.ask(effect.request)
  }

  close(): Promise<void> {
    return this.#client.close()
  }
}

/** Loads the NATS packages and the files with credentials. */
export const loadJetStream = async (
  options: JetStreamOptions,
): Promise<(dependencies: BackendOptions) => JetStreamBackend> => {
  const nats = await loadNats()
  const connection = { ...(await connectionOptions(options, nats)), name: `carillon ${options.name}`.trim() }
  return (dependencies) => new JetStreamBackend(nats, connection, options, dependencies)
}
