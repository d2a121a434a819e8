// Runs the code of docs/guides/serverless.md and the exact webhook route of docs/guides/online-status.md as they
// are printed. The routes for tokens and for publishing run in the edge runtime of Next.js.
import { writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { build } from 'esbuild'
import { Webhook } from 'standardwebhooks'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { startProcess } from '../../support/node-processes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { blockWith } from './markdown.js'
import { startWebhookRoute } from './webhook-route.js'

/** Bundles a route as for an edge runtime. Returns a function that calls the route as a user. */
const loadAtEdge = async (folder: string, text: string, env: object) => {
  const session = join(folder, 'session.js')
  writeFileSync(session, 'export const currentUser = async () => globalThis.user')
  const { outputFiles } = await build({
    stdin: { contents: blockWith('docs/guides/serverless.md', text), resolveDir: folder },
    alias: { '@/session': session },
    define: { 'process.env': JSON.stringify(env) },
    platform: 'browser',
    globalName: 'route',
    bundle: true,
    write: false,
  })
  const { EdgeRuntime } = createRequire(session)('next/dist/compiled/edge-runtime')
  const runtime = new EdgeRuntime({ initialCode: outputFiles[0]?.text })
  return (user: object | undefined, body = {}): Promise<Response> =>
    runtime.evaluate(`globalThis.user = ${JSON.stringify(user)}
      ;(route.GET ?? route.POST)(new Request('http://app/', { method: 'POST', body: ${JSON.stringify(JSON.stringify(body))} }))`)
}

test('the route handlers work beside a node with workers', async (t) => {
  const route = await startWebhookRoute(t)
  const shows = (names: string) => until(`stored: ${names}`, async () => `${await route.readNames()}` === names)

  await t.test('the webhook route checks signatures and versions', async (t) => {
    const post = async (version: string, events: object[], secret = route.secret): Promise<number> => {
      const [body, now] = [JSON.stringify({ events: events.map((each) => ({ ...each, version })) }), new Date()]
      const headers = {
        'webhook-id': version,
        'webhook-timestamp': `${Math.floor(now.getTime() / 1000)}`,
        'webhook-signature': new Webhook(secret).sign(version, now, body),
      }
      return (await fetch(route.url, { method: 'POST', headers, body })).status
    }
    const online = (user: string) => ({ type: 'online', tenant: 'main', user })
    t.equal(await post('01', [online('forged')], btoa('another secret')), 401)
    t.equal(await post('02', [online('stale'), { type: 'a later type' }]), 204)
    t.equal(await post('02', [online('repeated')]), 204)
    t.equal(await post('01', [online('late')]), 409)
    t.strictSame(await route.readNames(), ['user stale'])
    // The node below must get past this version, as after a migration.
    t.equal(await post('5000000000000000-0000000000000001', [online('stale')]), 204)
  })

  const flags = ['--auth', 'jwt', '--config', route.config, '--workers', '1']
  const node = await startProcess(t, [...flags, '--presence-timeout', '6', '--presence-grace', '0.5'], secrets)
  await node.answers('/readyz', 200)
  const env = { NEXT_PUBLIC_CARILLON_SERVERS: node.url, CARILLON_JWT_SECRET: jwtSecret, CARILLON_API_KEY: apiKey }
  const issue = await loadAtEdge(route.folder, 'createTokenRoute', env)
  const notify = await loadAtEdge(route.folder, 'bus.publish', env)
  t.equal((await issue(undefined)).status, 401)
  t.equal((await notify({ id: 'ann' })).status, 403)

  const browser = connect({
    ...unhurried,
    servers: [node.url],
    token: async () => (await issue({ id: 'zoë' })).json() as Promise<{ token: string }>,
  })
  const backend = connect({ ...unhurried, servers: [node.url], token: apiKey })
  t.teardown(() => Promise.all([browser.close(), backend.close()]))
  const texts: unknown[] = []
  await browser.subscribe('user:zoë', ({ message }) => void texts.push(message?.['text'])).ready
  await backend.subscribe('feed:eur', () => {}).ready
  await t.resolves(shows('channel feed:eur,user zoë'), 'synced has removed the stale user')
  const response = await notify({ id: 'ed', isEditor: true }, { to: 'zoë', text: 'hello' })
  t.equal(await response.text(), '{"status":"online"}')
  await until('the message has arrived', () => texts.includes('hello'))
  await Promise.all([browser.close(), backend.close()])
  await t.resolves(shows(''))

  await node.kill()
  const duringOutage = await notify({ id: 'ed', isEditor: true }, { to: 'zoë', text: 'hello' })
  t.equal(await duringOutage.text(), '{"status":"unknown"}', 'the route responds while all nodes are down')
})
