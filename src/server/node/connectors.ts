// The parts of a node that exchange messages with the application's backend: the outbox and webhooks.

import { RetentionRules } from '../../core/channels/retention-rules.js'
import type { CounterValues, GaugeValues } from '../../core/metric-names.js'
import { coreDefaults, tracksOccupancy } from '../../core/options.js'
import type { HttpServer } from '../http/server.js'
import { OutboxRelay } from '../outbox/relay.js'
import { createInProcessPost } from '../protocols/native/in-process.js'
import { MessageSender } from '../webhooks/message-sender.js'
import { OccupancySender } from '../webhooks/occupancy-sender.js'
import type { LiveConfig } from './live-config.js'

export class Connectors {
  readonly #outbox: OutboxRelay | undefined
  readonly #occupancy: OccupancySender | undefined
  readonly #messages: MessageSender | undefined

  /** Starts the parts that the options name. The node's engine must exist. */
  constructor(server: HttpServer, config: LiveConfig, listTenants: () => Promise<readonly string[]>) {
    const { node, workQueue } = server.context
    const { outbox: url, maxMessageBytes, webhookUrl, webhookChannels: patterns, retentionSeconds } = config.options
    if (url !== '') {
      const rules = new RetentionRules({ ...coreDefaults, channelRetention: config.options.channelRetention })
      this.#outbox = new OutboxRelay({ url, maxMessageBytes, rules, node, post: createInProcessPost(server) })
    }

    const tracker = node.occupancy
    if (!tracker || webhookUrl === '') return
    if (tracksOccupancy(config.options)) this.#occupancy = new OccupancySender(node, config, tracker)
    if (patterns.length === 0) return
    const retentionMs = retentionSeconds * 1000
    this.#messages = new MessageSender({ node, workQueue, config, patterns, retentionMs, tracker, listTenants })
  }

  /** The warnings for `carillon doctor`. */
  get failures(): readonly string[] {
    return [this.#outbox, this.#occupancy, this.#messages].flatMap((each) => each?.failure ?? [])
  }

  get counters(): CounterValues {
    return { ...this.#outbox?.counters, ...this.#messages?.counters }
  }

  get gauges(): GaugeValues {
    const senders = [this.#occupancy, this.#messages].filter((each) => each !== undefined)
    const webhooks: GaugeValues = {
      webhook_sender: Number(senders.some(({ isSender }) => isSender)),
      webhook_failing: Number(senders.some(({ failure }) => failure !== undefined)),
    }
    return { ...this.#outbox?.gauges, ...(senders.length > 0 && webhooks) }
  }

  /** Stops all parts, within `graceMs`. The node must still accept publishes when this is called. */
  async close(graceMs: number): Promise<void> {
    this.#occupancy?.close()
    this.#messages?.close()
    await this.#outbox?.close(graceMs)
  }
}
