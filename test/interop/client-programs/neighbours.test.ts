// The client in programs that configure undici, replace `fetch`, or load nock.
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { pipeline } from 'node:stream'
import { promisify } from 'node:util'
import { type Test, test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { forward } from '../../support/forward.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { projectWith } from '../docs/project.js'

/** Nothing listens there. */
const nowhere = 'http://127.0.0.1:2'

/** Runs `setUp` before the client is imported. Returns the transport on which the program received its own message. */
const run = async (t: Test, server: string, setUp: string, attemptTimeoutMs = waitLimitMs): Promise<string> => {
  const cwd = projectWith(t, {
    'set-up.js': setUp,
    'main.js': `import './set-up.js'
      import { connect } from 'carillon/client'
      const bus = connect({ servers: ['${server}'], discover: false, attemptTimeoutMs: ${attemptTimeoutMs} })
      let transport
      const onStatus = (status) => { transport = status.transport ?? transport }
      const subscription = bus.subscribe('a', { onStatus, connectTimeoutMs: ${waitLimitMs} })
      await subscription.ready
      await bus.publish('a', {})
      for await (const event of subscription) break
      process.stdout.write(transport)
      await bus.close()`,
  })
  return (await promisify(execFile)(process.execPath, ['main.js'], { cwd, timeout: waitLimitMs })).stdout
}

const dispatching = (dispatcher: string): string =>
  `import undici from 'undici'; undici.setGlobalDispatcher(new undici.${dispatcher})`

test('a ProxyAgent that tunnels carries publishes and subscriptions', async (t) => {
  const { url } = await startNode(t)
  const proxy = createServer().on('connect', (_, socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(socket, connect(Number(new URL(url).port), '127.0.0.1'), socket, () => {})
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void proxy.close())
  const agent = `ProxyAgent({ uri: 'http://127.0.0.1:${(proxy.address() as AddressInfo).port}', proxyTunnel: true })`
  t.equal(await run(t, nowhere, dispatching(agent)), 'ws')
})

// This is the default of undici 8 for plain HTTP.
test('a ProxyAgent that forwards carries publishes, and subscriptions by SSE if the proxy does not upgrade', async (t) => {
  const { url } = await startNode(t)
  const proxy = createServer((incoming, response) => {
    const { upgrade, connection, ...headers } = incoming.headers
    forward(incoming, response, `${incoming.url?.replace(nowhere, url)}`, { headers })
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void proxy.close())
  const agent = `ProxyAgent('http://127.0.0.1:${(proxy.address() as AddressInfo).port}')`
  t.equal(await run(t, nowhere, dispatching(agent)), 'sse')
})

test('the CA of an Agent applies to publishes and subscriptions', async (t) => {
  const authority = new Authority(scratchFolder(), 'authority')
  const { cert: tlsCert, key: tlsKey } = authority.issue('node')
  const { url } = await startNode(t, { tlsCert, tlsKey })
  t.equal(await run(t, url, dispatching(`Agent({ connect: { ca: ${JSON.stringify(String(authority.pem))} } })`)), 'sse')
})

test('a replaced fetch carries publishes and subscriptions', async (t) => {
  const { url } = await startNode(t)
  const setUp = `const old = fetch; globalThis.fetch = (url, init) => old(url.replace('${nowhere}', '${url}'), init)`
  t.equal(await run(t, nowhere, setUp), 'sse')
})

for (const [name, body] of Object.entries({ 'React Native': 'undefined', 'node-fetch': '{}' }))
  test(`a fetch without web streams, as in ${name}, carries publishes and polls`, async (t) => {
    const { url } = await startNode(t)
    const setUp = `const old = fetch
      globalThis.fetch = async (url, init) => {
        const response = await old(url.replace('${nowhere}', '${url}'), init)
        return { ok: response.ok, status: response.status, headers: response.headers, text: () => response.text(), body: ${body} }
      }`
    t.equal(await run(t, nowhere, setUp, 2000), 'poll')
  })

test('nock does not disturb the requests that it does not mock', async (t) => {
  const { url } = await startNode(t)
  t.equal(await run(t, url, `import nock from 'nock'; nock('${nowhere}').get('/').reply(200)`), 'ws')
})
