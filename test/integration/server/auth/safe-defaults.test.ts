// What nodes with `--auth` do without any further option: about their peer port, API keys, and lasting removals.
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { createNode } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { readOptions } from '../../../../src/server/config/sources.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { mint } from '../../../support/auth-server.js'
import { freePort, host } from '../../../support/free-port.js'
import { ask, askAnew } from '../../../support/request.js'
import { embed, reload, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)
const access = { auth: 'jwt', jwtSecret: 's'.repeat(32), apiKey }

const connectBackend = (t: Test, { url }: NodeRuntime) => {
  const bus = connect({ ...unhurried, servers: [url], token: apiKey, discover: false })
  t.teardown(() => bus.close())
  return bus
}

const statusOfPublish = async ({ http }: NodeRuntime, token: string, channel = 'a') =>
  (await askAnew(http.port, '/main/bus/publish', { channel, message: {} }, token)).status

const createLog = () => {
  const events: string[] = []
  const log = (_: unknown, event: string) => events.push(event)
  return { events, logger: { debug: log, info: log, warn: log, error: log }, logLevel: 'info' as const }
}

test("a backend's limited key in the environment stays limited, and the log says so", async (t) => {
  const folder = t.testdir({ keys: `${apiKey} publish=orders`, 'c.toml': 'auth = "jwt"\napi-key-file = "keys"' })
  const variables = { CARILLON_API_KEY: apiKey, CARILLON_JWT_SECRET: access.jwtSecret }
  const options = readOptions({ config: join(folder, 'c.toml') }, variables)
  const node = await startNode(t, options)
  t.strictSame([await statusOfPublish(node, apiKey, 'orders'), await statusOfPublish(node, apiKey)], [200, 403])

  await t.rejects(reload(node, access), /apiKeyFile was removed/)
  await reload(node, { ...access, apiKey: '' })
  t.equal(await statusOfPublish(node, apiKey, 'orders'), 401, 'a reload may remove all keys')

  const { events, ...logging } = createLog()
  await embed(t, { ...options, ...logging })
  t.match(events.join(), /api.key.ignored/)
})

test('without a cluster secret, a single node opens no peer port, and a node with peers does not start', async (t) => {
  const port = await freePort()
  const peerListen = `${host}:${port}`
  const isClosed = () => t.rejects(ask(`http://${peerListen}`, 'GET', '/'), { code: 'ECONNREFUSED' })
  const node = await startNode(t, { ...access, peerListen })
  t.equal(await statusOfPublish(node, apiKey), 200)
  await isClosed()

  await reload(node, { ...access, peerListen, secret, quorum: 2 })
  t.hasStrict(node.config.options, { secret: '', quorum: 0 }, 'peers need a restart')

  const sessions = { authenticate: () => undefined }
  for (const users of [access, sessions]) {
    const { events, ...logging } = createLog()
    t.equal((await embed(t, { ...users, ...logging, peerListen })).address, '')
    t.match(events.join(), /peer.listen.ignored/)
    await isClosed()
    for (const peers of [{ join: [peerListen] }, { observe: [peerListen] }, { quorum: 2 }])
      await t.rejects(createNode({ ...users, ...peers, peerListen }), /need a cluster secret.* --secret-file/)
  }
})

test('a public admin port needs --auth or --insecure, and a proxy is not offered as a remedy', (t) => {
  for (const name of ['listen', 'adminListen']) {
    const open = { [name]: '0.0.0.0:9000' }
    t.throws(() => resolveOptions(open), new RegExp(`^${name} \\S+ is open(?!.*proxy).* --auth jwt`))
    t.ok(resolveOptions({ ...open, ...access }))
    t.ok(resolveOptions({ ...open, insecure: true }))
  }
  t.end()
})

test('a revocation is unsaved at each member without a state file, but a purge is not', async (t) => {
  const stateFile = join(t.testdir({}), 'state')
  const saving = await startNode(t, { ...access, secret, name: 'saving', stateFile, quorum: 2 })
  const peers = { ...access, secret, peerListen: `${host}:0` }
  await embed(t, { ...peers, name: 'embedded', join: [saving.address] })
  const observer = await startNode(t, { ...peers, name: 'observer', observe: [saving.address], stateFile: 'off' })
  await until('all are ready', () => observer.ready)

  const bus = connectBackend(t, saving)
  const answered = ['embedded', 'observer', 'saving']
  const result = { answered, missing: [], saved: ['saving'] }
  t.strictSame(await bus.revoke('ann', { ban: 'forever' }), { ...result, unsaved: ['embedded'] })
  t.strictSame((await bus.purge({ channels: 'a' })).unsaved, [])
})

test('a removal reaches as far ahead as the tokens that any node has seen', async (t) => {
  const [first, second] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const bus = connectBackend(t, first)
  const dated = (sub: string, seconds: number) => mint({ sub, publish: '*', iat: Date.now() / 1000 + seconds })
  const seen = await dated('ann', 9)
  const unseen = await dated('bob', 8)
  t.equal(await statusOfPublish(second, seen), 200)
  t.match(second.status().warnings, [/tokens are dated up to \d s ahead/])

  await bus.revoke('ann', { channels: 'a' })
  await bus.revoke('bob')
  for (const node of [first, second])
    t.strictSame([await statusOfPublish(node, seen), await statusOfPublish(node, unseen)], [403, 401])

  const { atMs = 0, untilMs = 0 } = first.revocations?.current({ kind: 'tokens', tenant: 'main', user: 'bob' }) ?? {}
  t.equal(await statusOfPublish(second, await dated('cy', 9)), 200, 'nobody else is locked out')
  const { lifetimeMs, leewayMs } = first.tokenLimits
  await bus.revoke('dee', { ban: 'forever' })
  const confirmations = t.capture(second, 'saveRevocations', second.saveRevocations.bind(second))
  await bus.liftBan('dee')
  t.equal(confirmations.calls.length, 1, 'the result of a lift is that of its own confirmation')
  t.ok(untilMs - atMs > lifetimeMs + leewayMs + 2000, 'the record outlasts the tokens that it covers')
})
