// Runs apps with centrifuge-js. ../driver.ts describes the commands and the events.
import { createInterface } from 'node:readline'
import { Centrifuge, type Subscription, UnauthorizedError } from 'centrifuge'
import { WebSocket } from 'ws'
import type { AppEvent, Command } from '../driver.js'

type AppCommand = Command & { readonly app: string }

/** The SDK numbers its own errors below 100, and the server's errors begin there. */
const describeError = ({ code, message }: { code: number; message: string }) =>
  code >= 100 ? { code } : { failure: message }

class App {
  readonly #client: Centrifuge

  constructor(private readonly first: AppCommand) {
    this.#client = new Centrifuge(first.url ?? '', {
      websocket: WebSocket,
      getToken: () => this.#fetchToken(''),
      timeout: 60_000,
      minReconnectDelay: 100,
      maxReconnectDelay: 500,
    })
      .on('connecting', ({ code }) => this.#emit('connecting', '', { code }))
      .on('connected', () => this.#emit('connected', ''))
      .on('disconnected', ({ code }) => this.#emit('disconnected', '', { code }))
      .on('error', ({ error }) => this.#emit('error', '', describeError(error)))
  }

  async run(command: Command): Promise<void> {
    const { type, channel = '' } = command
    if (type === 'connect' || type === 'disconnect') this.#client[type]()
    else if (type === 'subscribe' || type === 'unsubscribe') this.#getOrCreateSubscription(channel, command)[type]()
    else this.#emit('reply', channel, await this.#call(channel, command).catch(describeError))
  }

  async #call(channel: string, { type, data, limit = 0, reverse = false }: Command): Promise<object> {
    if (type === 'publish') return await this.#client.publish(channel, data)
    if (type === 'presence') return { clients: Object.values((await this.#client.presence(channel)).clients) }
    if (type === 'presenceStats') return await this.#client.presenceStats(channel)
    const { publications } = await this.#client.history(channel, { limit, reverse })
    return { publications: publications.map((each) => each.data) }
  }

  #getOrCreateSubscription(channel: string, { joinLeave, getToken, getState }: Command): Subscription {
    const existing = this.#client.getSubscription(channel)
    if (existing) return existing

    const subscription = this.#client.newSubscription(channel, {
      ...(joinLeave && { joinLeave }),
      ...(getToken && { getToken: () => this.#fetchToken(channel) }),
      ...(getState && { getState: async () => JSON.parse(await this.#fetch('state', channel)) }),
    })
    return subscription
      .on('subscribing', ({ code }) => this.#emit('subscribing', channel, { code }))
      .on('subscribed', ({ wasRecovering, recovered }) =>
        this.#emit('subscribed', channel, { wasRecovering, recovered }),
      )
      .on('unsubscribed', ({ code }) => this.#emit('unsubscribed', channel, { code }))
      .on('publication', ({ data, offset, info }) => {
        this.#emit('publication', channel, { data, offset, info })
        if (data.isLast) subscription.unsubscribe()
      })
      .on('join', ({ info }) => this.#emit('join', channel, { info }))
      .on('leave', ({ info }) => this.#emit('leave', channel, { info }))
      .on('error', ({ error }) => this.#emit('error', channel, describeError(error)))
  }

  async #fetchToken(channel: string): Promise<string> {
    const token = await this.#fetch('token', channel)
    if (!token) throw new UnauthorizedError('signed out')
    return token
  }

  async #fetch(path: string, channel: string): Promise<string> {
    const response = await fetch(`${this.first.backend}/${path}?channel=${encodeURIComponent(channel)}`)
    return await response.text()
  }

  #emit(type: AppEvent['type'], channel: string, fields: object = {}): void {
    console.log(JSON.stringify({ app: this.first.app, type, channel, ...fields }))
  }
}

const apps = new Map<string, App>()
for await (const line of createInterface({ input: process.stdin })) {
  const command: AppCommand = JSON.parse(line)
  const app = apps.get(command.app) ?? new App(command)
  apps.set(command.app, app)
  void app.run(command)
}
process.exit()
