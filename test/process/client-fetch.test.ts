// Programs that publish from Node.js: their settings for `fetch` apply, and they exit when they are done.

import assert from 'node:assert'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { pipeline } from 'node:stream'
import { promisify } from 'node:util'
import { test } from 'tap'
import { signToken } from '../../src/index.js'
import { withDispatcher } from '../../src/sdk/client/dispatcher.js'
import { Authority } from '../support/certificates.js'
import { startNode } from '../support/test-nodes.js'
import { waitLimitMs } from '../support/until.js'

const jwtSecret = 'k'.repeat(32)

/**
 * Runs a program that publishes, executes `setUp`, and publishes twice more, without closing its client. Returns how
 * many publishes undici's instrumentation saw, and how many `setUp` has counted in `own`.
 */
const run = async (server: string, setUp = '', env = {}): Promise<string> => {
  const token = await signToken({ sub: 'ann', publish: 'a' }, jwtSecret)
  const program = `
    import { subscribe } from 'node:diagnostics_channel'
    import { connect } from '${new URL('../../src/sdk/client/index.js', import.meta.url)}'
    let [seen, own] = [0, 0]
    subscribe('undici:request:create', ({ request }) => { if (request.method === 'POST') seen++ })
    const noTimers = { discover: false, attemptTimeoutMs: Infinity, publishTimeoutMs: Infinity }
    const bus = connect({ servers: ['${server}'], token: '${token}', ...noTimers })
    await bus.publish('a', { text: 'é' })
    ${setUp}
    await bus.publish('a', {})
    await bus.publish('a', {})
    process.stdout.write(seen + ' ' + own)`
  const options = { env, timeout: waitLimitMs }
  return (await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], options)).stdout
}

test('instrumentation sees every publish, and a replaced fetch gets them', async (t) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  t.equal(await run(url), '3 0')
  t.equal(
    await run(url, 'const old = fetch; globalThis.fetch = function fetch(...all) { own++; return old(...all) }'),
    '3 2',
  )
})

test('publishes follow NODE_USE_ENV_PROXY wherever fetch does', async (t) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const proxy = createServer((_, response) => response.end('{"message_ids":["a"],"replicas":1}'))
  proxy.on('connect', (_, socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(socket, connect(Number(new URL(url).port), '127.0.0.1'), socket, () => {})
  })
  let isUsed = false
  proxy.on('connection', () => {
    isUsed = true
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void proxy.close())
  const env = { NODE_USE_ENV_PROXY: '1', HTTP_PROXY: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}` }
  const isSupported = process.allowedNodeEnvironmentFlags.has('--use-env-proxy')
  t.equal(await run(url, '', env), '3 0')
  t.equal(isUsed, isSupported)
})

test('a proxy is told not to compress its response', async (t) => {
  const encodings = new Set<unknown>()
  const proxy = createServer(({ headers }, response) => {
    encodings.add(headers['accept-encoding'])
    response.end('{"message_ids":["a"],"replicas":1}')
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void proxy.close())
  await run(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`)
  t.strictSame([...encodings], ['identity'])
})

test('over TLS, a publish is sent only to a node with a trusted certificate', async (t) => {
  const authority = new Authority(t.testdir(), 'authority')
  const { cert: tlsCert, key: tlsKey } = authority.issue('node')
  const [secure, plain] = [await startNode(t, { auth: 'jwt', jwtSecret, tlsCert, tlsKey }), await startNode(t)]
  t.equal(await run(secure.url, '', { NODE_EXTRA_CA_CERTS: authority.file }), '3 0')
  const open = withDispatcher(() => assert.fail('fetch was used'))
  const request = { type: 'fetch', io: 1, method: 'POST', headers: {}, body: '{}', isStream: false } as const
  const ask = (server: string) =>
    new Promise((resolve) => open({ ...request, url: `${server}/main/bus/publish` }, resolve))
  t.match(await ask(secure.url), { failure: { reason: /NODE_EXTRA_CA_CERTS/, inDoubt: false } })
  t.match(await ask(plain.url.replace('http', 'https')), { failure: { reason: /speaks http,/, inDoubt: false } })
})
