// A name of 1.0.0-rc.1 is refused wherever ignoring it would widen access or lower durability.
import { test } from 'tap'
import { readApiKey } from '../../src/auth/api-keys.js'
import { sign } from '../../src/auth/jwt.js'
import { connect } from '../../src/client/index.js'
import { createNode } from '../../src/index.js'
import { run } from '../support/cli.js'
import { NodeClient } from '../support/node-client.js'
import { startNode } from '../support/test-nodes.js'

test('a variable that is unsafe to ignore stops a command, and the error has its new name', async (t) => {
  const names = {
    MIN_MEMBERS: 'QUORUM',
    GONE_TIMEOUT: 'DEAD_NODE_TIMEOUT',
    OBSERVER_LAG: 'MAX_OBSERVER_LAG',
    AUTH_CACHE: 'AUTH_CACHE_TTL',
    JWKS_CACHE: 'JWKS_CACHE_TTL',
    DATABASE: 'TENANT',
  }
  for (const [old, name] of Object.entries(names))
    t.match(await run(['config', 'check'], '', { [`CARILLON_${old}`]: '2' }), {
      code: 2,
      stderr: `CARILLON_${old} was renamed to CARILLON_${name}`,
    })
})

test('an old option or API key setting is refused like any unknown one', async (t) => {
  await t.rejects(createNode({ minMembers: 2 } as object), { code: 'bad_option', message: /is not an option/ })
  const client = connect({ servers: ['http://127.0.0.1:2'] })
  t.teardown(() => client.close())
  await t.rejects(client.publish('a', {}, { minCopies: 2 } as object), /has no option minCopies/)
  t.throws(() => readApiKey('key databases=shop'), /may have only tenants=LIST/)
  t.throws(() => readApiKey('key name=shop,databases=shop'), /another setting inside name/)
})

test('a token with the claim databases is refused, and so is a revocation that names a subject', async (t) => {
  const [jwtSecret, apiKey] = ['a secret that signs the tokens of this test', 'the-key-of-an-administrator']
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, apiKey })
  const send = async (token: string, action: string, body: object): Promise<string> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const response = await fetch(`${url}/main/bus/${action}`, { headers, method: 'POST', body: JSON.stringify(body) })
    return `${response.status} ${await response.text()}`
  }
  const token = sign({ publish: '*', databases: 'shop', exp: 4e9 }, Buffer.from(jwtSecret), {})
  t.match(await send(token, 'publish', { channel: 'a', message: {} }), /^401 .*databases was renamed to tenants/)
  t.match(await send(apiKey, 'revoke', { subject: 'ann' }), /^400 .*user/)
})

test('a publish with min_copies is refused, by HTTP and on a WebSocket', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const message = { channel: 'a', message: {} }
  for (const [body, error] of [
    [{ ...message, min_copies: 2 }, /min_copies was renamed to min_replicas/],
    [{ messages: [{ ...message, min_copies: 2 }] }, /min_replicas applies to the whole request/],
    [{ messages: [{ ...message, min_replicas: 2 }] }, /min_replicas applies to the whole request/],
  ] as const) {
    t.match(await (await server.post('publish', JSON.stringify(body))).text(), error)
    const socket = server.socket()
    await socket.send({ type: 'publish', id: 1, ...body })
    t.match(JSON.stringify(await socket.frames.find(({ type }) => type === 'error')), error)
  }
  t.equal(await server.count('published'), 0)
})
