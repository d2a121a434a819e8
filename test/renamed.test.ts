// A former name must get an error that has the new name. Ignoring it could change access or durability without notice.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { readApiKey } from '../src/auth/api-keys.js'
import { sign } from '../src/auth/jwt.js'
import { exitFor, program } from '../src/cli/program.js'
import { connect } from '../src/client/index.js'
import { kebab, readConfig, toVariableName } from '../src/config/sources.js'
import { createNode, signToken } from '../src/index.js'
import { run } from './support/cli.js'
import { StreamingNode } from './support/streaming-node.js'
import { startNode } from './support/test-nodes.js'

const nodeOptions = Object.entries({
  minMembers: 'quorum',
  maxDatabaseShare: 'maxTenantShare',
  maxStreams: 'maxStreamingConnections',
  streamHeartbeat: 'heartbeatInterval',
  goneTimeout: 'deadNodeTimeout',
  presenceMembers: 'maxPresenceMembers',
  observerLag: 'maxObserverLag',
  proxies: 'proxyHops',
  authCache: 'authCacheTtl',
  jwksCache: 'jwksCacheTtl',
})

const renamed = (old: string, name: string): RegExp => new RegExp(`${old} was renamed to ${name}\\b`)

/** Returns what a command prints when it refuses its arguments. */
const usageError = async (...args: string[]): Promise<string> => {
  let text = ''
  const root = await program(undefined, { writeErr: (more) => (text += more) })
  const { exitCode, message } = await root.parseAsync(args, { from: 'user' }).then(exitFor, exitFor)
  return exitCode === 2 ? text + message : `exit status ${exitCode}`
}

test('flags', async (t) => {
  const flags = [
    ...nodeOptions.map(([old, name]) => ['start', kebab(old), kebab(name)] as const),
    ['cluster', 'min-members', 'quorum'],
    ['verify', 'min-members', 'quorum'],
    ['top', 'database', 'tenant'],
    ['token', 'databases', 'tenants'],
    ['token', 'subject', 'user'],
    ['publish', 'min-copies', 'min-replicas'],
  ] as const
  for (const [command, old, name] of flags)
    t.match(await usageError(command, `--${old}`, '2'), renamed(`--${old}`, `--${name}`))
  t.match(await usageError('publish', 'a', 'b', '--database=shop'), renamed('--database', '--tenant'))
})

test('variables', async (t) => {
  for (const [old, name] of [...nodeOptions, ['database', 'tenant'] as const]) {
    process.env[toVariableName(old)] = '2'
    const error = await usageError('config', 'check').finally(() => delete process.env[toVariableName(old)])
    t.match(error, renamed(toVariableName(old), toVariableName(name)))
  }
  t.match(await run(['start'], '', { CARILLON_MIN_MEMBERS: '2' }), { code: 2, stderr: /renamed to CARILLON_QUORUM/ })
})

test('keys of the configuration file', (t) => {
  const file = join(t.testdir({}), 'carillon.toml')
  for (const [old, name] of nodeOptions) {
    writeFileSync(file, `${kebab(old)} = 2`)
    t.throws(() => readConfig(file), renamed(`line 1: ${kebab(old)}`, kebab(name)))
  }
  t.end()
})

test('options of createNode', async (t) => {
  for (const [old, name] of [...nodeOptions, ...Object.entries({ database: 'tenant', publishMs: 'publishTimeoutMs' })])
    await t.rejects(createNode({ [old]: 2 }), { code: 'bad_option', message: renamed(old, name) })
})

test('events of an embedded node', async (t) => {
  const node = await createNode()
  t.teardown(() => node.close())
  for (const name of ['Joined', 'Left'])
    t.throws(() => node.on(`member${name}` as 'peerLeft', () => {}), renamed(`member${name}`, `peer${name}`))
})

test('options of the client', async (t) => {
  const servers = ['http://127.0.0.1:2']
  const options = {
    database: 'tenant',
    publishMs: 'publishTimeoutMs',
    attemptMs: 'attemptTimeoutMs',
    silenceMs: 'idleTimeoutMs',
    waitMs: 'pollTimeoutMs',
    checkMs: 'pingIntervalMs',
    onPublishTrouble: 'onPublishRetry',
  }
  for (const [old, name] of Object.entries(options)) t.throws(() => connect({ servers, [old]: 2 }), renamed(old, name))
  const client = connect({ servers })
  t.teardown(() => client.close())
  await t.rejects(client.publish('a', {}, { minCopies: 2 } as object), renamed('minCopies', 'minReplicas'))
  for (const method of ['subscribe', 'history', 'presence'] as const) {
    const call = client[method] as (name: string, options: object) => unknown
    await t.rejects(
      async () => await call.call(client, 'a', { connectMs: 2 }),
      renamed('connectMs', 'connectTimeoutMs'),
    )
  }
})

test('the setting of an API key', (t) => {
  t.throws(() => readApiKey('key databases=shop'), /databases, which was renamed to tenants/)
  t.throws(() => readApiKey('key name=shop,databases=shop'), /another setting inside name/)
  t.end()
})

test('the claim of a token, and the requests of an admin', async (t) => {
  const [jwtSecret, apiKey] = ['a secret that signs the tokens of this test', 'the-key-of-an-administrator']
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, apiKey })
  const send = async (token: string, path: string, body?: object): Promise<string> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const response = await fetch(url + path, { headers, ...(body && { method: 'POST', body: JSON.stringify(body) }) })
    return `${response.status} ${await response.text()}`
  }
  await t.rejects(signToken({ databases: 'shop' }, jwtSecret), renamed('databases', 'tenants'))
  const token = sign({ publish: '*', databases: 'shop', exp: 4e9 }, Buffer.from(jwtSecret), {})
  t.match(await send(apiKey, '/main/bus/notify', { title: 'a', user: 1, subject: 'Invoice' }), /^200/)
  t.match(await send(token, '/main/bus/publish', { channel: 'a', message: {} }), renamed('^401 .*databases', 'tenants'))
  t.match(await send(apiKey, '/main/bus/revoke', { subject: 'ann' }), renamed('^400 .*subject', 'user'))
  for (const route of ['clients', 'top', 'history', 'revocations'])
    t.match(await send(apiKey, `/${route}?database=shop`), renamed('^400 .*database', 'tenant'))
})

test('fields and query parameters, by HTTP and on a WebSocket', async (t) => {
  const server = await StreamingNode.set(t)
  const member = { member: 'ann', visit: 'v' }
  const room = { channels: ['presence:a'], ...member }
  const visit = renamed('visit', 'presence_session')
  const message = { channel: 'a', message: {} }
  const publishes = [
    [{ ...message, min_copies: 2 }, renamed('min_copies', 'min_replicas')],
    [{ messages: [{ ...message, min_copies: 2 }] }, /min_replicas applies to the whole request/],
    [{ messages: [{ ...message, min_replicas: 2 }] }, /min_replicas applies to the whole request/],
    [{ messages: [message], producer: 'p'.repeat(22), sequence: 1, settled: 0 }, renamed('settled', 'acked_below')],
    [{ messages: [{ channel: 'presence:a', ...member, leave: true }] }, visit],
  ] as const
  const requests = [
    ...publishes.map(([body, error]) => ['publish', body, error] as const),
    ['poll', room, visit],
    ['poll', { subscriptions: [{ subscription: 1, ...room }], timeout: 0 }, visit],
  ] as const
  for (const [action, body, error] of requests)
    t.match(await (await server.post(action, JSON.stringify(body))).text(), error)
  const frames = [
    ...publishes.map(([body, error]) => [{ type: 'publish', id: 1, ...body }, error] as const),
    [{ type: 'subscribe', subscription: 1, ...room }, visit],
  ] as const
  for (const [frame, error] of frames) {
    const socket = server.socket()
    await socket.send(frame)
    t.match(JSON.stringify(await socket.frames.find(({ type }) => type === 'error')), error)
    socket.close()
  }
  t.match(await (await fetch(`${server.node.url}/main/bus/events?channel=presence:a&member=ann&visit=v`)).text(), visit)
  t.equal(await server.count('published'), 0)
})
