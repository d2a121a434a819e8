// Explains for the log why the connection to NATS has ended, from the status events that came before.
import type { NatsConnection, Status } from '@nats-io/transport-node'

/** The errors after which NATS keeps the connection open. */
const harmless = /Permissions Violation|Invalid Subject/i

export class DisconnectCause {
  #known: string | undefined
  /** The number by which the log of the NATS server names the connection. */
  #clientId: number | undefined

  constructor(private readonly connection: NatsConnection) {
    this.#clientId = connection.info?.client_id
  }

  /** NATS gives no reason when it drops a slow consumer, so that looks like a crash of the server. */
  get text(): string {
    return (
      this.#known ??
      'unless that server has stopped or the network has failed, NATS has dropped this node as a slow consumer. ' +
        `Its log then has "cid:${this.#clientId} - Slow Consumer Detected": give the node more CPU or fewer tenants`
    )
  }

  observe(status: Status): void {
    if (status.type === 'staleConnection') this.#known = 'NATS has not responded to pings in time'
    if (status.type === 'ldm') this.#known = 'the server is shutting down'
    if (status.type === 'error' && !harmless.test(status.error.message))
      this.#known = `NATS has reported "${status.error.message}"`
    if (status.type === 'reconnect') {
      this.#known = undefined
      this.#clientId = this.connection.info?.client_id
    }
  }
}
