// The requests of webhooks: their signatures, their configuration, and endpoints that misbehave.
// test/slow-unit/core/occupancy/webhooks.test.ts checks which events are sent.
import dns from 'node:dns'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer, type ServerResponse } from 'node:http'
import tap, { type Test, test } from 'tap'
import { backoffLimits } from '../../../../src/core/occupancy/webhook-backoff.js'
import { WebhookFeed, webhookLimits } from '../../../../src/core/occupancy/webhook-feed.js'
import { connect } from '../../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { parseRetryAfter, postLimits } from '../../../../src/server/webhooks/endpoint.js'
import type { Report } from '../../../../src/shared/report.js'
import { examineCluster } from '../../../../src/tools/cli/doctor.js'
import { holdTimeouts } from '../../../support/clock.js'
import { freePort, host } from '../../../support/free-port.js'
import { ask } from '../../../support/request.js'
import { graceful, joinList, publish, reload, secret, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'
import { makeSecret, quickOccupancy, startEndpoint } from '../../../support/webhooks.js'

Object.assign(backoffLimits, { firstRetryMs: 20, maxRetryMs: 20 })
Object.assign(webhookLimits, { intervalMs: 20 })
Object.assign(postLimits, { timeoutMs: 123_456, connectionMs: 200 })

const subscribe = (t: Test, { url }: NodeRuntime, channel: string): Promise<void> => {
  const bus = connect({ ...unhurried, servers: [url], discover: false, onError() {} })
  t.teardown(() => bus.close())
  return bus.subscribe(channel, () => {}).ready
}

const warns = (node: NodeRuntime, pattern: RegExp): Promise<boolean> =>
  until(`a warning matches ${pattern}`, () => pattern.test(`${node.status().warnings}`))

const metricsOf = async ({ url }: NodeRuntime): Promise<string> =>
  `${(await ask(url, 'GET', '/metrics')).text.match(/(?<=^carillon_webhook_)(sender|failing).*/gm)}`

// This test runs alone, because it expires the timeouts of all requests.
await test('an endpoint that never responds, or never ends its response, delays neither messages nor a stop', async (t) => {
  const expire = holdTimeouts(t, (ms) => ms === postLimits.timeoutMs)
  const endpoint = await startEndpoint(t)
  const nextRequest = () =>
    new Promise<{ response: ServerResponse; closed: Promise<unknown> }>((resolve) => {
      endpoint.misbehave = (response) => resolve({ response, closed: once(response, 'close') })
    })
  const first = nextRequest()
  const node = await startNode(t, { ...endpoint.options, ...quickOccupancy, ...graceful })
  await first
  await publish(node, 'a', {})
  const second = nextRequest()
  expire()
  await warns(node, /no response in 123456 ms/)
  const { response, closed } = await second
  const third = nextRequest()
  response.writeHead(200).write('endless')
  await t.resolves(closed, 'the node does not read the response')
  await subscribe(t, node, 'feed:1')
  const open = await third
  await node.close()
  await t.resolves(open.closed, 'a stop abandons the request')
})

tap.jobs = 5

test('a secret is rotated without a restart, and an invalid file changes nothing', async (t) => {
  const endpoint = await startEndpoint(t)
  const options = { ...endpoint.options, ...quickOccupancy }
  const node = await startNode(t, options)
  const useSecrets = (...lines: string[]): Promise<void> => {
    writeFileSync(options.webhookSecretFile, lines.join('\r\n'))
    return reload(node, options)
  }
  const [old, next] = [endpoint.secret, makeSecret('b')]
  await useSecrets(old, next.replace('whsec_', ''))
  for (const line of ['', `whsec_${btoa('short')}`, `${next} # a comment`, `whsec_${btoa('x'.repeat(66))}`])
    await t.rejects(useSecrets(line), { code: 'bad_option', message: /must be 24 to 64 bytes in base64: make one/ })
  await subscribe(t, node, 'feed:ä')
  await endpoint.shows(['main channel feed:ä'])
  endpoint.secret = next
  await subscribe(t, node, 'feed:ö')
  await endpoint.shows(['main channel feed:ä', 'main channel feed:ö'])
  t.equal(endpoint.unverified, 0)
  await useSecrets(next)
  endpoint.secret = old
  await subscribe(t, node, 'feed:ü')
  await t.resolves(warns(node, /status 401/), 'the removed secret no longer signs')
})

test('failures show in the metrics, the log and the doctor, and no redirect is followed', async (t) => {
  const endpoint = await startEndpoint(t)
  endpoint.misbehave = (response) => response.writeHead(307, { location: '/elsewhere' }).end()
  const node = await startNode(t, { ...endpoint.options, ...quickOccupancy })
  const reports: Report[] = []
  node.report = (report) => void (report.event.startsWith('webhook') && reports.push(report))
  await warns(node, /status 307/)
  t.equal(await metricsOf(node), 'sender 1,failing 1')
  t.match(
    JSON.stringify(await examineCluster({ server: [node.url], tenant: 'main', timeout: 60 })),
    'webhooks fail (status 307)',
  )
  endpoint.misbehave = undefined
  await until('the endpoint has the state', () => reports.length === 2)
  t.match(reports, [{ event: 'webhook_failed', detail: { reason: 'status 307' } }, { event: 'webhook_delivered' }])
  t.equal(await metricsOf(node), 'sender 1,failing 0')
  t.strictSame([...endpoint.paths], ['/webhook?key=private'])
})

test('the sender passes a higher version, and names a batch that a firewall never lets pass', async (t) => {
  const endpoint = await startEndpoint(t)
  endpoint.state.version = '5000000000000000-0000000000000001'
  endpoint.isBlocked = (body) => body.includes('../')
  const node = await startNode(t, { ...endpoint.options, ...quickOccupancy })
  const reports: Report[] = []
  node.report = (report) => void reports.push(report)
  await subscribe(t, node, 'feed:../secret')
  await warns(node, /status 403/)
  const findings = JSON.stringify(await examineCluster({ server: [node.url], tenant: 'main', timeout: 60 }))
  const id = /the batch (msg_\S+) has only one event/.exec(findings)?.[1]
  t.notMatch(findings, '../secret', 'a warning has no channel name')
  t.match(JSON.stringify(reports), new RegExp(`"id":"${id}","body":[^}]*feed:../secret`))
  endpoint.isBlocked = () => false
  await endpoint.shows(['main channel feed:../secret'])
})

test('Retry-After is read as seconds or as a date', async (t) => {
  const headers = ['7', new Date(9000).toUTCString(), new Date(0).toUTCString(), 'soon', undefined]
  t.strictSame(
    headers.map((header) => parseRetryAfter(header, 1000)),
    [7000, 8000, 0, 0, 0],
  )

  const settled = t.capture(WebhookFeed.prototype, 'settle', WebhookFeed.prototype.settle)
  const endpoint = await startEndpoint(t)
  endpoint.misbehave = (response) => response.writeHead(429, { 'retry-after': '120' }).end()
  await warns(await startNode(t, { ...endpoint.options, ...quickOccupancy }), /status 429/)
  t.match(JSON.stringify(settled.args()), '"retryAfterMs":120000')
})

test('requests follow a change of DNS, although their connection is never idle', async (t) => {
  const { options } = await startEndpoint(t)
  const port = await freePort()
  const otherHost = '127.0.0.2'
  for (const [address, status] of [
    [host, 500],
    [otherHost, 502],
  ] as const) {
    const server = createServer((_, response) => response.writeHead(status).end()).listen(port, address)
    t.teardown(() => void server.close().closeAllConnections())
    await once(server, 'listening')
  }
  let address = host
  const { lookup } = dns
  t.capture(dns, 'lookup', (name: string, ...rest: unknown[]) =>
    Reflect.apply(lookup, dns, [name === 'endpoint.test' ? address : name, ...rest]),
  )

  const node = await startNode(t, { ...options, ...quickOccupancy, webhookUrl: `http://endpoint.test:${port}/` })
  await warns(node, /status 500/)
  address = otherHost
  await t.resolves(warns(node, /status 502/))
})

test('the warning names the error of the network, but not the URL', async (t) => {
  const { options } = await startEndpoint(t)
  const webhookUrl = `http://${host}:${await freePort()}/?key=private`
  const node = await startNode(t, { ...options, ...quickOccupancy, webhookUrl })
  await warns(node, /ECONNREFUSED/)
  t.notMatch(`${node.status().warnings}`, 'private')
})

test('nodes warn if their endpoints differ, and pause if they track different names', async (t) => {
  const options = { ...(await startEndpoint(t)).options, ...quickOccupancy, secret }
  const first = await startNode(t, options)
  await startNode(t, { ...options, join: joinList(first), webhookUrl: `${options.webhookUrl}2`, trackChannels: ['*'] })
  await warns(first, /--webhook-url or its secrets.*webhooks are paused/)
  t.match(await metricsOf(first), 'failing 1')
})

test('--track-users alone is enough for webhooks', async (t) => {
  const { options } = await startEndpoint(t)
  await t.resolves(startNode(t, { ...options, auth: 'jwt', jwtSecret: 'k'.repeat(32), trackUsers: true }))
})

test('incomplete options are refused, and a node without them sends and announces nothing', async (t) => {
  const { options } = await startEndpoint(t)
  for (const [name, value] of Object.entries(options))
    await t.rejects(startNode(t, { ...quickOccupancy, [name]: value }), /must be set together/)
  await t.rejects(startNode(t, options), /no effect without --track-users or --track-channels/)
  const node = await startNode(t, quickOccupancy)
  await until('the node has reported', () => Number.isFinite(node.occupancy?.table.echoMs))
  t.strictSame(node.occupancy?.table.listSenders(), [])
  t.notOk('webhook_sender' in node.status().gauges)
})
