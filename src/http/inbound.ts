import { Quota } from '../core/channels/usage.js'
import { shareHint } from '../core/errors.js'
import type { Identity } from './access/authenticator.js'
import { customerOf } from './access/client-address.js'
import type { HttpOptions } from './limits.js'

/** The owner of a quota: a database and a subject in it, or an address. */
export interface Sender {
  readonly tenant: string
  readonly subject: string | undefined
}

export interface Client {
  readonly database: string
  readonly identity: Identity
  readonly clientAddress: string
}

/** A client without a subject counts by its address, because it could name any database. */
export const senderOf = (client: Client): Sender => {
  const { subject } = client.identity
  return { tenant: subject === undefined ? `\0${customerOf(client.clientAddress)}` : client.database, subject }
}

/** All bodies that the fast path receives before it authenticates. Without room, node:http authenticates first. */
export const unknownSender: Sender = { tenant: '\0', subject: undefined }

export const inboundFull = `too many bodies are being received; ${shareHint}`

/** Counts the bytes of all request bodies that are being received, so that many small ones cannot fill the memory. */
export class Inbound {
  readonly #quota: Quota

  constructor(private readonly options: HttpOptions) {
    this.#quota = new Quota(options.inboundBytes, options)
  }

  hasRoom({ tenant, subject }: Sender, bytes: number): boolean {
    if (bytes <= this.#quota.roomFor(tenant, subject)) return true
    // The largest request must fit, even if it is larger than a share.
    const { byDatabase } = this.#quota
    const { batchBytes, headerBytes } = this.options
    return byDatabase.used + bytes <= byDatabase.max && byDatabase.usedBy(tenant) + bytes <= batchBytes + headerBytes
  }

  /** `bytes` is negative for what is released. */
  add({ tenant, subject }: Sender, bytes: number): void {
    this.#quota.add(tenant, subject, bytes)
  }
}
