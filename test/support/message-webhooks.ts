// An endpoint for the tests of docs/guides/message-webhooks.md.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { Webhook } from 'standardwebhooks'
import { scratchFolder } from './scratch-folder.js'
import { serve } from './serve.js'
import type { Teardown } from './test-nodes.js'
import { until } from './until.js'
import { makeSecret } from './webhooks.js'

export interface PostedEvent {
  readonly type: string
  readonly tenant: string
  readonly id?: string
  readonly sender?: string
  readonly reason?: string
  readonly message?: { readonly n?: number }
}

/** Starts an endpoint that verifies each request, and records the events of those that it accepts. */
export const startMessageEndpoint = async (t: Teardown) => {
  const secret = makeSecret('a')
  const webhookSecretFile = join(scratchFolder(), 'webhook-secret')
  writeFileSync(webhookSecretFile, secret)
  const { host } = await serve(t, async (request, response) => {
    const body = await text(request).catch(() => undefined)
    if (body === undefined) return
    new Webhook(secret).verify(body, request.headers as Record<string, string>)
    endpoint.bodies.push(body)
    const status = await endpoint.respond(body)
    if (status === 204) endpoint.events.push(...JSON.parse(body).events)
    response.writeHead(status, endpoint.headers).end()
  })
  const webhookUrl = `http://${host}/`
  const endpoint = {
    bodies: [] as string[],
    events: [] as PostedEvent[],
    headers: {} as Record<string, string>,
    respond: (_body: string): number | Promise<number> => 204,
    options: { webhookUrl, webhookSecretFile, webhookChannels: ['inbox:*'] },
    flags: ['--webhook-url', webhookUrl, '--webhook-secret-file', webhookSecretFile, '--webhook-channels', 'inbox:*'],
    /** Returns the field `n` of each message, and the reason of each gap. */
    seenIn: (name = 'main'): unknown[] =>
      endpoint.events.flatMap(({ tenant, reason, message }) => (tenant === name ? (reason ?? message?.n ?? []) : [])),
    receives: (n: unknown, tenant = 'main') => until(`${n} is posted`, () => endpoint.seenIn(tenant).includes(n)),
  }
  return endpoint
}
