// Sends the same polls to the built-in bus and to Carillon, and compares who is served.
import { request } from 'node:http'
import type { Test } from 'tap'
import { authorization } from '../../interop/tryton/login.js'
import { database, password } from '../../interop/tryton/site.js'
import { run } from '../../support/cli.js'
import { startProcess, type TestProcess } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { expectRow, type Stage } from './stage.js'

/** The address of the client, which is not that of the nodes or the proxy. */
const remote = '127.0.0.9'

interface Sent {
  readonly headers?: { readonly [name: string]: string }
  readonly body?: string
  readonly from?: string
}

const post = (url: string, { headers, body, from = remote }: Sent): Promise<{ status: number; text: string }> =>
  new Promise((resolve, reject) => {
    const all = { 'Content-Type': 'application/json', ...headers }
    const sent = request(url, { method: 'POST', headers: all, localAddress: from, agent: false }, async (response) => {
      resolve({ status: response.statusCode ?? 0, text: (await response.toArray()).join('') })
    })
    sent.on('error', reject).end(body)
  })

const call = async ({ site, proxy }: Stage, method: string, params: readonly unknown[], headers = {}) => {
  const body = JSON.stringify({ id: 1, method, params })
  return JSON.parse((await post(`${proxy}/${database}/${site.release.calls}`, { body, headers })).text).result
}

const login = async (stage: Stage): Promise<string> => {
  const [id, key] = await call(stage, 'common.db.login', ['admin', { password }, 'en'])
  return `admin:${id}:${key}`
}

const header = (session: string) => ({ Authorization: authorization(session) })
const cookie = (session: string) => ({ Cookie: `tryton_session=${session}` })

/** The polls name a channel that has a message, so that a poll that is served does not wait. */
const publish = (stage: Stage): Promise<void> => stage.commit("notify('for polls', client='polls')")

const poll = async (url: string, sent: Sent, name = database): Promise<number> =>
  (await post(`${url}/${name}/bus`, { body: '{"channels":["client:polls"]}', ...sent })).status

/** Starts a node that knows no database yet. It has no messages, so its polls end at once. */
const startNode = async (t: Test, trytond: string): Promise<TestProcess> => {
  const node = await startProcess(t, ['--auth', `trytond=${trytond}`, '--long-poll-timeout', '0.1'])
  await node.answers('/readyz', 200)
  return node
}

export const compareRequests = async (t: Test, stage: Stage): Promise<void> => {
  const { trytond, proxy, isVersion8 } = stage
  const session = await login(stage)
  const ended = await login(stage)
  await call(stage, 'common.db.logout', [], header(ended))
  const headers = header(session)
  // The built-in bus listens to the database only from its first poll on.
  await poll(trytond.url, { headers })
  await publish(stage)

  const rows: readonly (readonly [name: string, sent: Sent, isServed: boolean])[] = [
    ['a header', { headers }, true],
    ['nothing', {}, false],
    ['after a logout', { headers: header(ended) }, false],
    ['the key of another user', { headers: header(session.replace(/:\d+:/, ':999:')) }, false],
    ['another login', { headers: header(session.replace('admin', 'other')) }, true],
    ['another address', { headers, from: '127.0.0.8' }, !isVersion8],
    ['a cookie', { headers: cookie(session) }, isVersion8],
    ['a cookie and an ended header', { headers: { ...cookie(session), ...header(ended) } }, isVersion8],
    ['a header and an ended cookie', { headers: { ...headers, ...cookie(ended) } }, !isVersion8],
    ['a header and an empty cookie', { headers: { ...headers, ...cookie('') } }, true],
  ]
  for (const [name, sent, isServed] of rows) {
    const status = isServed ? 200 : 401
    t.strictSame([await poll(trytond.url, sent), await poll(proxy, sent)], [status, status], name)
  }

  const malformed = { headers: { ...headers, ...cookie('x') } }
  t.strictSame([await poll(trytond.url, malformed), await poll(proxy, malformed)], isVersion8 ? [403, 401] : [200, 200])
  expectRow(t, 'A malformed cookie beside a valid header, from 8.0')

  const invalid = { headers, body: '{"channels":null}' }
  t.equal(await poll(trytond.url, invalid), 500)
  t.equal(await poll(proxy, invalid), 400)
  expectRow(t, 'An invalid request')
  t.equal(await poll(proxy, { headers }, 'missing'), 401)
  expectRow(t, 'A database that does not exist')
}

export const checkProxyAsAuthUrl = async (t: Test, stage: Stage): Promise<void> => {
  const { site, trytond } = stage
  const headers = header(await login(stage))
  const examine = async (authUrl: string) => {
    const node = await startNode(t, authUrl)
    const proxy = await site.nginx([node.url, node.url, node.url], trytond.url)
    const doctor = await run(['doctor', '--tryton', proxy, '--tenant', database])
    return { node, doctor, status: await poll(proxy, { headers }) }
  }

  const { node, ...found } = await examine(stage.proxy)
  if (!stage.isVersion8) {
    t.match(found, { status: 200, doctor: { code: 0 } })
    return
  }
  t.match(found, { status: 401, doctor: { code: 1, stdout: /^error +The URL in --auth leads to a proxy/m } })
  await until('the log says why', () => /The URL in --auth.*trytond_misconfigured/.test(node.said))

  const plain = 'server { listen 127.0.0.1:8080; location / { proxy_pass http://127.0.0.1:8000; } }'
  const { doctor, status } = await examine(await site.nginx([], trytond.url, plain))
  t.strictSame([status, doctor.code], [200, 0], 'a proxy that leaves the headers unchanged works')
}

export const compareHostnames = async (t: Test, stage: Stage): Promise<void> => {
  const { site } = stage
  const session = header(await login(stage))
  await stage.commit(
    `transaction.connection.cursor().execute("UPDATE ir_configuration SET hostname = 'erp.example.org'")`,
  )

  // A new trytond has cached no list. Without `-d`, it loads a database on demand, and only for its hostname.
  for (const [Host, loadsDatabase] of [['internal', true] as const, ['erp.example.org', false] as const]) {
    const bus = { allow_subscribe: true, long_polling_timeout: 0 }
    const trytond = await site.trytond(Host, bus, { more: '[web]\nnum_proxies = 1', loadsDatabase })
    const node = await startNode(t, trytond.url)
    const sent = { headers: { ...session, Host } }
    t.strictSame([await poll(node.url, sent), await poll(trytond.url, sent)], [200, 200], Host)
  }
}
