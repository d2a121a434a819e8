// Endpoints for the tests of webhooks, which follow docs/guides/webhooks.md.
import { writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { Webhook } from 'standardwebhooks'
import { scratchFolder } from './scratch-folder.js'
import { serve } from './serve.js'
import type { Teardown } from './test-nodes.js'
import { until } from './until.js'

export interface WebhookEvent {
  readonly type: string
  readonly version: string
  readonly tenant?: string
  readonly user?: string
  readonly channel?: string
}

/** Options with which a new cluster sends its first webhook after a few seconds. */
export const quickOccupancy = { trackChannels: ['feed:*'], presenceTimeout: 6, presenceGrace: 0.5 }

export const makeSecret = (letter: string): string => `whsec_${btoa(letter.repeat(32))}`

/** What an endpoint stores. Each name has the form `main user 42` or `main channel feed:eur`. */
export class StoredState {
  /** The type and the name of each applied event. */
  readonly events: string[] = []
  /** Every name that was removed, by an event of its own or by `synced`. */
  readonly removed: string[] = []
  version = ''
  readonly #isStale = new Map<string, boolean>()

  get names(): string[] {
    return [...this.#isStale.keys()].sort()
  }

  /** Returns the status of the response. */
  apply(events: readonly WebhookEvent[]): number {
    const newest = events.at(-1)?.version ?? ''
    if (newest <= this.version) return newest === this.version ? 204 : 409
    for (const event of events) this.#applyOne(event)
    this.version = newest
    return 204
  }

  #applyOne({ type, tenant, user, channel }: WebhookEvent): void {
    const name = `${tenant} ${user === undefined ? `channel ${channel}` : `user ${user}`}`
    const remove = (each: string) => this.#isStale.delete(each) && this.removed.push(each)
    this.events.push(tenant === undefined ? type : `${type} ${user ?? channel}`)
    if (type === 'reset') for (const each of this.names) this.#isStale.set(each, true)
    if (type === 'synced') for (const each of this.names) if (this.#isStale.get(each)) remove(each)
    if (type === 'online' || type === 'occupied') this.#isStale.set(name, false)
    if (type === 'offline' || type === 'vacated') remove(name)
  }
}

/** Starts an endpoint that verifies each request. `options` are those of a node that posts to it. */
export const startEndpoint = async (t: Teardown) => {
  const webhookSecretFile = join(scratchFolder(), 'webhook-secret')
  const state = new StoredState()
  const { host } = await serve(t, async (request, response) => {
    const body = await text(request).catch(() => '')
    endpoint.paths.add(request.url)
    if (endpoint.misbehave) return endpoint.misbehave(response)
    try {
      new Webhook(endpoint.secret).verify(body, request.headers as Record<string, string>)
    } catch {
      endpoint.unverified++
      return response.writeHead(401).end()
    }
    return response.writeHead(state.apply(JSON.parse(body).events)).end()
  })
  const endpoint = {
    state,
    secret: makeSecret('a'),
    unverified: 0,
    paths: new Set<string | undefined>(),
    /** If set, this function responds instead. */
    misbehave: undefined as ((response: ServerResponse) => unknown) | undefined,
    options: { webhookUrl: `http://${host}/webhook?key=private`, webhookSecretFile },
    shows: (names: readonly string[]) => until(`the endpoint has ${names}`, () => `${state.names}` === `${names}`),
  }
  writeFileSync(webhookSecretFile, `${endpoint.secret}\n`)
  return endpoint
}
