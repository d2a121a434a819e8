// Publishes and reads the notices on a chat's channel. They tell tabs when to load the chat, and tell the route whether
// the producer of a running turn is alive. Heartbeats expire by the nodes' clock, so no backend's clock matters.
import type { Bus } from '../../client/public.js'
import type { Turn } from '../messages.js'
import { chatChannel, claimLimits, type Notice } from '../protocol.js'
import { checkUser, isChatId } from './names.js'

export const lookupLimits = {
  /**
   * How long a request waits for the nodes to say whether a producer is alive. Without a response, it counts as alive.
   */
  timeoutMs: 3000,
  /** How many of the newest notices are read. A turn has about eight that have not expired. */
  notices: 100,
  /** A turn that began this long ago, and of which the nodes know nothing, is lost without a further wait. */
  forgottenMs: 3_600_000,
}

export class Notices {
  constructor(
    private readonly bus: Bus,
    readonly channel: string,
  ) {}

  async publish(notice: Notice): Promise<void> {
    const options = notice.type === 'began' ? {} : { ttlMs: claimLimits.ttlMs }
    await this.bus.publish(this.channel, notice, options)
  }

  /**
   * Publishes `began` and the first heartbeat of a turn. A `began` without a heartbeat means that the producer is dead.
   * So one heartbeat precedes it, for readers that come in between, and one follows it, in case a purge comes in
   * between.
   */
  async begin(turn: string): Promise<void> {
    const types = ['heartbeat', 'began', 'heartbeat'] as const
    await Promise.all(types.map((type) => this.publish({ type, turn })))
  }

  /** True if the producer of this turn has given up, or its heartbeats have stopped. */
  async isDead(turn: Turn): Promise<boolean> {
    const types = await this.#readTypes(turn.id)
    if (!types) return false
    if (types.has('not_saved')) return true
    if (types.has('heartbeat')) return false
    if (types.has('began')) return true

    // The nodes know nothing of this turn. Either it is older than their retention, or a purge or a restart of all
    // nodes has removed its notices. So publish them again, which gives a living producer the time to send its next
    // heartbeat.
    if (Date.now() - turn.startedMs > lookupLimits.forgottenMs) return true
    this.begin(turn.id).catch(() => {})
    return false
  }

  /** Returns the types of a turn's retained notices, or undefined if the nodes do not respond in time. */
  async #readTypes(turn: string): Promise<ReadonlySet<Notice['type']> | undefined> {
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(), lookupLimits.timeoutMs)
    try {
      const from = `last:${lookupLimits.notices}`
      const { messages } = await this.bus.history<Notice>(this.channel, { from, signal: timeout.signal })
      const notices = messages.map(({ message }) => message)
      return new Set(notices.filter((notice) => 'turn' in notice && notice.turn === turn).map(({ type }) => type))
    } catch (error) {
      // A missing permission must not go unnoticed, because no claim would ever end.
      if ((error as { code?: unknown }).code === 'forbidden') throw error
      return undefined
    } finally {
      clearTimeout(timer)
    }
  }
}

/**
 * Tells the open tabs of a chat to load it again. Call it after your application has changed or deleted the saved
 * messages. Rejects like `publish`, and is safe to repeat. Requires the permission to publish to `response:*`.
 */
export const notifyChatChanged = async (
  bus: Bus,
  { user, chatId }: { readonly user: string | number; readonly chatId: string },
): Promise<void> => {
  if (!isChatId(chatId)) throw new TypeError('chatId must be the id of a chat')
  await new Notices(bus, chatChannel(checkUser(user), chatId)).publish({ type: 'changed' })
}
