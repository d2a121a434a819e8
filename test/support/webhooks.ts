// Endpoints for the tests of webhooks, which follow docs/guides/online-status.md.
import { writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { Webhook } from 'standardwebhooks'
import { scratchFolder } from './scratch-folder.js'
import { serve } from './serve.js'
import { StoredState } from './stored-state.js'
import type { Teardown } from './test-nodes.js'
import { until } from './until.js'

/** Options with which a new cluster sends its first webhook after a few seconds. */
export const quickOccupancy = { trackChannels: ['feed:*'], presenceTimeout: 6, presenceGrace: 0.5 }

export const makeSecret = (letter: string): string => `whsec_${btoa(letter.repeat(32))}`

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
    if (endpoint.isBlocked(body)) return response.writeHead(403).end()
    const status = state.apply(JSON.parse(body).events)
    return response.writeHead(status, { 'stored-version': state.version }).end()
  })
  const endpoint = {
    state,
    secret: makeSecret('a'),
    unverified: 0,
    /** The rule of a firewall. */
    isBlocked: (_body: string): boolean => false,
    paths: new Set<string | undefined>(),
    /** If set, this function responds instead. */
    misbehave: undefined as ((response: ServerResponse) => unknown) | undefined,
    options: { webhookUrl: `http://${host}/webhook?key=private`, webhookSecretFile },
    shows: (names: readonly string[]) => until(`the endpoint has ${names}`, () => `${state.names}` === `${names}`),
  }
  writeFileSync(webhookSecretFile, `${endpoint.secret}\n`)
  return endpoint
}
