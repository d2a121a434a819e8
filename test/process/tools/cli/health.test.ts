// `carillon health`, as the health check of a container runs it.
import { test } from 'tap'
import { Authority } from '../../../support/certificates.js'
import { run } from '../../../support/cli.js'
import { freePort } from '../../../support/free-port.js'
import { serve } from '../../../support/serve.js'
import { embed, secret, startNode } from '../../../support/test-nodes.js'

test('the check passes only if every given node is ready', async (t) => {
  const { url } = await embed(t, { listen: '127.0.0.1:0' })
  const { host } = await serve(t, (_request, response) => response.writeHead(503).end())
  t.equal((await run(['health', '--server', url, '--timeout', '60'])).code, 0)
  const failed = await run(['health', '--server', `${url},http://${host}`, '--timeout', '60'])
  t.equal(failed.code, 1)
  t.equal(failed.stderr, `carillon: http://${host} is not ready (503)\n`)
})

test('only the node on this machine, found by its own options, needs no valid certificate', async (t) => {
  const { cert, key } = new Authority(t.testdir(), 'authority').issue('node')
  const { url } = await embed(t, { listen: '127.0.0.1:0', tlsCert: cert, tlsKey: key })
  const env = { CARILLON_LISTEN: `0.0.0.0:${new URL(url).port}`, CARILLON_TLS_CERT: cert }
  t.equal((await run(['health', '--timeout', '60'], '', env)).code, 0)
  t.match(await run(['health', '--server', url, '--timeout', '60']), {
    code: 1,
    stderr: /is unreachable.*certificate/,
  })
})

test('--live passes for a node that is not ready, and the admin port is preferred', async (t) => {
  const adminListen = `127.0.0.1:${await freePort()}`
  const { cert, key } = new Authority(t.testdir(), 'authority').issue('node')
  await startNode(t, { adminListen, tlsCert: cert, tlsKey: key, secret, observe: ['127.0.0.1:1'] })
  const env = { CARILLON_LISTEN: '127.0.0.1:1', CARILLON_ADMIN_LISTEN: adminListen, CARILLON_TLS_CERT: cert }
  t.match(await run(['health', '--timeout', '60'], '', env), { code: 1, stderr: /is not ready \(503\)/ })
  t.equal((await run(['health', '--live', '--timeout', '60'], '', env)).code, 0)
})

test('the health port is preferred, and has no TLS', async (t) => {
  const healthListen = `127.0.0.1:${await freePort()}`
  const { cert, key } = new Authority(t.testdir({}), 'ca').issue('node')
  await startNode(t, { healthListen, tlsCert: cert, tlsKey: key })
  const env = { CARILLON_LISTEN: '127.0.0.1:1', CARILLON_HEALTH_LISTEN: healthListen, CARILLON_TLS_CERT: cert }
  t.match(await run(['health', '--live', '--timeout', '60'], '', env), { code: 0, stderr: '' })
})
