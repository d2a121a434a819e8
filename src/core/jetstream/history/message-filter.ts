// Decides what one old message of a JetStream stream means to a subscriber: whether it is delivered, and if not, why.
// The filter keeps no state. The read that uses it decides whether a skipped message causes a gap.
import { Pattern } from '../../channels/channel.js'
import type { Glob } from '../../channels/glob.js'
import { isPresenceName, namesIn } from '../../channels/names.js'
import type { Owned } from '../../log/record.js'
import type { Subscribe } from '../../step.js'
import type { TenantContext } from '../tenant-context.js'

export interface Selection {
  /**
   * The channels on which the message is delivered. Empty if it is skipped. The subscriber never learns the names of
   * the message's other channels.
   */
  readonly channels: readonly string[]
  /** True if the message has been purged from at least one of the subscriber's channels. */
  readonly isPurged: boolean
  /** True if the message is skipped because it is older than the age of its channels. */
  readonly isTooOld?: boolean
  /** True if the message is too old or is a last value, and its channel has no current value that stands in for it. */
  readonly isLost?: boolean
}

const ignored: Selection = { channels: [], isPurged: false }

/** A last value whose TTL has ended stands in for older messages for this many retention periods, as in the mesh. */
const deletionPeriods = 4

export class MessageFilter {
  /** The subscriber's wildcard patterns. */
  readonly #globs: readonly Glob[]

  /** `wanted` has the channels that the read is still looking for. */
  constructor(
    request: Subscribe,
    private readonly tenant: TenantContext,
    private readonly wanted: { has(channel: string): boolean },
  ) {
    const named = tenant.log.store.channels.findAll(request)
    this.#globs = named.flatMap((each) => (each instanceof Pattern ? each.glob : []))
  }

  get hasPatterns(): boolean {
    return this.#globs.length > 0
  }

  /** Examines the message at the log position `offset`, which NATS has stored at the time `storedMs`. */
  select(message: Owned, offset: number, storedMs: number): Selection {
    const { name: tenant, log, reader, context } = this.tenant
    const { channel, ttlMs, lastValue } = message
    const { purges, rules } = log.store.channels
    const names = namesIn(channel)
    // Matching a name against a pattern costs one unit of work, and one more for every 32 characters.
    const workPerMatch = 1 + ((channel.length / names.length) >> 5)
    context.results.work += names.length * (1 + this.#globs.length * workPerMatch)

    const ageMs = reader.serverMs - storedMs
    const hasExpired = ttlMs !== undefined && ttlMs <= ageMs
    if (hasExpired && !lastValue) return ignored
    // Only a room's current member list may be read, and every node has that list in memory.
    const isOldMemberList = isPresenceName(channel) && !log.origin.at(offset)
    if (isOldMemberList) return ignored

    const followed = names.filter((name) => this.#follows(name))
    const channels = followed.filter((name) => !purges.findCovering(tenant, name, offset))
    const isPurged = channels.length < followed.length
    if (channels.length === 0) return { channels, isPurged }

    // Last values are not taken from the JetStream stream. The read adds the current ones from memory.
    if (lastValue) return { channels: [], isPurged, isLost: !this.#isSuperseded(message, offset, ageMs) }
    const isTooOld = names.every((name) => ageMs > (rules.of(tenant, name).jetStreamAgeMs ?? ageMs))
    if (isTooOld) return { channels: [], isPurged, isTooOld, isLost: !this.#isSuperseded(message, offset, ageMs) }
    return { channels, isPurged }
  }

  #follows(channel: string): boolean {
    return this.wanted.has(channel) || this.#globs.some((glob) => glob.matches(channel))
  }

  /** True if the channel of a skipped message has a last value, so that the subscriber needs no gap for the message. */
  #isSuperseded({ channel, ttlMs }: Owned, offset: number, ageMs: number): boolean {
    const { name: tenant, log, context } = this.tenant
    const value = log.store.channels.find(tenant, channel)?.value
    if (!value) return false
    const standsInForMs = Math.max(ttlMs ?? ageMs, deletionPeriods * context.options.retentionMs)
    const isOldDeletion = value.seq === offset && ageMs > standsInForMs
    return !isOldDeletion
  }
}
