// Decides whether a publish is ephemeral, and converts its messages for the core. All protocols go through it.
import { hash } from 'node:crypto'
import { hostname } from 'node:os'
import { kindOf, namesIn } from '../../core/channels/names.js'
import { parseRetentionRule } from '../../core/channels/retention-rules.js'
import { ephemeralLimits } from '../../core/ephemeral/limits.js'
import { formatWithoutId, type NewMessage } from '../../core/log/record.js'
import type { NewEphemeral } from '../../core/peer-messages.js'
import type { Publish } from '../../core/step.js'
import { createSizeError } from '../../shared/errors.js'
import { refuse } from '../json/fields.js'
import type { HttpOptions } from './limits.js'

/** What this file needs of a request. `isEphemeral` is true if the client has asked for that. */
interface Source {
  readonly isEphemeral: boolean
  readonly connection: object
  readonly memoryPrincipal: string | undefined
}

/** The length of a sender's name, which has 72 bits. */
const nameLength = 12

/** The lifetime on a channel whose retention rule is not `ephemeral`. */
const noLifetime = Number.POSITIVE_INFINITY

export class EphemeralPublishes {
  /** The retention rules, or none if no rule is `ephemeral`. */
  readonly #rules: readonly NonNullable<ReturnType<typeof parseRetentionRule>>[]
  readonly #host = hostname()
  /** The last sender on each connection, which is usually also the next one. */
  readonly #lastSenders = new WeakMap<object, { readonly sender: string; readonly name: string }>()
  #lastSequence = 0

  constructor({ channelRetention }: Pick<HttpOptions, 'channelRetention'>) {
    const rules = channelRetention.flatMap((text) => parseRetentionRule(text) ?? [])
    this.#rules = rules.some(({ kind }) => kind === 'ephemeral') ? rules : []
  }

  /**
   * Returns the messages as ephemeral ones if the client or a retention rule asks for that, and otherwise undefined.
   * Throws NodeError if they cannot be ephemeral.
   */
  convert(messages: Publish['messages'], minReplicas: number, source: Source): NewEphemeral[] | undefined {
    if (!source.isEphemeral && !this.#areEphemeralByRule(messages)) return undefined
    if (minReplicas > 1) refuse('no node stores an ephemeral message: leave out min_replicas')
    return messages.map((message) => this.#convertOne(message, source))
  }

  #areEphemeralByRule(messages: Publish['messages']): boolean {
    if (this.#rules.length === 0 || kindOf(messages[0]?.tenant ?? '') === 'leases') return false
    let hasStored = false
    let hasEphemeral = false
    for (const { channel } of messages) {
      for (const name of namesIn(channel)) {
        if (this.#findLifetimeMs(name) === noLifetime) hasStored = true
        else hasEphemeral = true
      }
    }
    if (hasStored && hasEphemeral)
      refuse('a retention rule makes only some of these channels ephemeral: publish to those in a separate request')
    return hasEphemeral
  }

  #findLifetimeMs(channel: string): number {
    const rule = this.#rules.find(({ glob }) => glob.matches(channel))
    return rule?.kind === 'ephemeral' ? rule.lifetimeMs : noLifetime
  }

  #convertOne(message: NewMessage, source: Source): NewEphemeral {
    const { tenant, channel, head, tail, attributes = '', dedupKey, publisher = '' } = message
    const { maxMessageBytes, defaultTtlMs } = ephemeralLimits
    if (kindOf(tenant) === 'leases') refuse('state and leave cannot be ephemeral')
    if (channel.length + tail.length > maxMessageBytes)
      throw createSizeError(
        `an ephemeral message is at most ${maxMessageBytes} bytes, with its channels`,
        maxMessageBytes,
      )

    let lifetimeMs = noLifetime
    for (const name of namesIn(channel)) lifetimeMs = Math.min(lifetimeMs, this.#findLifetimeMs(name))
    const hasRule = lifetimeMs !== noLifetime
    if (dedupKey?.digest !== undefined && !hasRule)
      refuse('no node remembers the key of an ephemeral message: leave out the key')
    const ttlMs = Math.min(lifetimeMs, message.ttlMs ?? (hasRule ? lifetimeMs : defaultTtlMs))

    // The producer id of an ordinary publish changes with each pause, so each of its messages would be a further value.
    const number = source.isEphemeral ? message.number : undefined
    const scope = number === undefined ? `${publisher}\0\0${this.#host}` : `${dedupKey?.user}\0${dedupKey?.key}`
    const producer = this.#nameSender(source, scope)
    return {
      tenant,
      channel,
      tail: head === '' ? tail.toString() : formatWithoutId({ head, tail: tail.toString() }).slice('{'.length),
      attributes,
      producer,
      sequence: number ?? this.#nextSequence(),
      ttlMs,
    }
  }

  /** Returns a hash of the user and `scope`. Subscribers see it, but cannot use it to suppress the sender's messages. */
  #nameSender({ connection, memoryPrincipal = '' }: Source, scope: string): string {
    const sender = `${memoryPrincipal}\0${scope}`
    const last = this.#lastSenders.get(connection)
    if (last?.sender === sender) return last.name
    const name = hash('sha256', sender, 'base64url').slice(0, nameLength)
    this.#lastSenders.set(connection, { sender, name })
    return name
  }

  /**
   * Numbers a message whose client does not, with the microseconds since 1970. All processes of a host share that clock,
   * so a sender's messages keep their order whichever worker accepts each.
   */
  #nextSequence(): number {
    // The precise clock ignores a sleep of the host or a step of its clock, so it may differ between processes.
    const precise = Math.floor(1000 * (performance.timeOrigin + performance.now()))
    const coarse = 1000 * Date.now()
    const microseconds = Math.min(Math.max(precise, coarse), coarse + 999)
    this.#lastSequence = Math.max(this.#lastSequence + 1, microseconds)
    return this.#lastSequence
  }
}
