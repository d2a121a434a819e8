import { readFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { type Test, test } from 'tap'
import { Authority } from '../../../support/certificates.js'
import { run } from '../../../support/cli.js'
import { type Asked, FakeServer, type Script } from '../../../support/fake-server.js'

const serve = async (t: Test, script: Script): Promise<FakeServer> => {
  const server = await FakeServer.listen(script)
  t.teardown(() => server.close())
  return server
}

const page = '<!doctype html><title>Welcome</title>'
/** A command retries for this long and then fails. Its first response must arrive earlier, also after a stall. */
const retrySeconds = '5'
const published = { body: '{"message_ids":["id-1"],"replicas":1}' }

test('publish tries other servers after any response of a proxy, with one line for each error', async (t) => {
  const well = await serve(t, () => published)
  const check = async (said: { status?: number; body: string }): Promise<void> => {
    const odd = await serve(t, () => said)
    const servers = `${odd.url},${well.url}`
    t.match(await run(['publish', 'a', '{}', '--server', servers]), { code: 0, stdout: 'id-1\n' })
    const alone = await run(['publish', 'a', '{}', '--server', odd.url, '--timeout', retrySeconds])
    t.ok([1, 3].includes(alone.code ?? 0), `status ${alone.code}`)
    t.match(alone.stderr, /^(carillon: .*\n){2}$/, 'the trouble, and the error')
    t.equal(
      new Set(odd.asked.map(({ body }) => JSON.parse(body).messages[0].key)).size <= 2,
      true,
      'one key for each command',
    )
  }
  await Promise.all([{ body: page }, { status: 521, body: page }, { status: 404, body: page }].map(check))
})

test('commands report a response that is not from a node', async (t) => {
  const odd = await serve(t, () => ({ body: page }))
  t.match(await run(['status', '--server', odd.url]), {
    code: 3,
    stderr: /not from a node/,
  })
  const notify = ['notify', 'Done', '--user', '7', '--timeout', retrySeconds, '--server', odd.url]
  t.match(await run(notify), { code: 1, stderr: /not from a node/ })
})

test('status and doctor explain a load balancer without a ready node', async (t) => {
  const { url } = await serve(t, () => ({ status: 503, body: page }))
  for (const command of ['status', 'doctor'])
    t.match(await run([command, '--server', url]), { code: 3, stderr: /lost quorum/ })
})

test('a redirect from HTTP to HTTPS works; one to another URL is named', async (t) => {
  const authority = new Authority(t.testdir(), 'authority')
  const { key, cert } = authority.issue('node')
  const asked: Pick<Asked, 'method' | 'headers'>[] = []
  const secure = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, (request, response) => {
    const { method = '', headers } = request
    asked.push({ method, headers })
    const refused = '{"error":{"code":"method_not_allowed","message":"this path takes POST, OPTIONS"}}'
    if (method === 'POST') response.end(published.body)
    else response.writeHead(405, { allow: 'POST, OPTIONS' }).end(refused)
  })
  await new Promise<void>((resolve) => secure.listen(0, '127.0.0.1', resolve))
  t.teardown(() => secure.close())
  const to = `https://127.0.0.1:${(secure.address() as AddressInfo).port}`
  for (const status of [301, 302, 303, 307, 308]) {
    asked.length = 0
    const plain = await serve(t, ({ path }) => ({ status, headers: { location: to + path }, body: page }))
    const env = { NODE_EXTRA_CA_CERTS: authority.file, CARILLON_TOKEN: 'secret' }
    const done = await run(['publish', 'a', '{}', '--server', plain.url], '', env)
    t.match(done, { code: 0, stdout: 'id-1\n', stderr: '' }, String(status))
    const away = plain.url.replace('127.0.0.1', 'localhost')
    const elsewhere = await run(['publish', 'a', '{}', '--server', away, '--timeout', '5'], '', env)
    if (status < 307) t.match(elsewhere, { code: 1, stderr: to }, String(status))
  }
})

test('a file of JSON lines, and a message, may begin with a byte order mark', async (t) => {
  const server = await serve(t, ({ body }) => {
    const { messages = [{}] }: { messages?: object[] } = JSON.parse(body || '{}')
    const ids = messages.map((_, i) => `id-${i}`)
    return { body: JSON.stringify({ message_ids: ids, replicas: 1 }) }
  })
  const args = ['publish', 'a', '--server', server.url]
  t.match(await run(args, '\uFEFF{"n":1}\r\n\uFEFF{"n":2}\r\n'), { code: 0, stdout: 'id-0\nid-1\n', stderr: '' })
  t.match(await run([...args, '\uFEFF{"n":1}']), { code: 0, stdout: 'id-0\n', stderr: '' })
  t.notMatch(server.asked.map(({ body }) => body).join(), '\uFEFF')
})
