import type * as JetStream from '@nats-io/jetstream'
import type * as Transport from '@nats-io/transport-node'
import { BusError } from '../../core/errors.js'

/** The NATS packages. They are optional and loaded only with `--jetstream`. */
export interface Nats {
  readonly transport: typeof Transport
  readonly jetstream: typeof JetStream
}

export interface NatsAccess {
  readonly nats: Nats
  readonly connection: Transport.NatsConnection
  readonly manager: JetStream.JetStreamManager
}

/** JetStream counts times in nanoseconds. */
export const nanosPerMs = 1_000_000
/** Time limit for a request to the API of JetStream. */
export const requestMs = 3000

const packages = ['@nats-io/transport-node', '@nats-io/jetstream'] as const

/** Loads the packages. Tests pass their own `load`. */
export const loadNats = async (load = (name: string): Promise<unknown> => import(name)): Promise<Nats> => {
  try {
    const [transport, jetstream] = await Promise.all(packages.map(load))
    return { transport, jetstream } as Nats
  } catch (error) {
    throw new BusError(
      'bad_option',
      `--jetstream needs packages that are not installed: npm install ${packages.join(' ')}`,
      { cause: error },
    )
  }
}
