// One address without a token attacks a node at full speed, in each way in turn. Meanwhile a backend publishes at a
// fifth of the node's capacity, and new users connect from other addresses. Neither of them retries.
import { spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync } from 'node:fs'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls, createSecureContext } from 'node:tls'
import { fileURLToPath } from 'node:url'
import { type Test, test } from 'tap'
import { signToken } from '../../src/server/auth/sign-token.js'
import { startProxy } from '../interop/proxies/proxy.js'
import { Site } from '../interop/tryton/site.js'
import { Authority } from '../support/certificates.js'
import { compare } from '../support/compare.js'
import { startProcess } from '../support/node-processes.js'
import { frame } from '../support/raw-socket.js'
import { until } from '../support/until.js'
import { attacks, upgrade } from './anonymous-attacks.js'
import { attemptTimeoutMs, Publishers } from './open-loop.js'

const attackSeconds = 5
const usersPerSecond = 40

/** ES256 has the most expensive signature check. */
const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' })

/** Each transport's first request, and the text by which its client knows that it is subscribed. */
const transports: readonly ((token: string, headers: string[]) => readonly [string, string, Buffer?])[] = [
  (_, headers) => [upgrade('/main/bus/socket?channel=a', ...headers), '"subscribed"'],
  (_, headers) => [
    ['GET /main/bus/events?channel=a HTTP/1.1', 'Host: localhost', ...headers, '\r\n'].join('\r\n'),
    'id: ',
  ],
  (_, headers) => {
    const body = '{"channels":["a"],"timeout":0}'
    const head = ['POST /main/bus/poll HTTP/1.1', 'Host: localhost', 'Content-Type: application/json', ...headers]
    return [[...head, `Content-Length: ${body.length}`, '', body].join('\r\n'), '"cursor"']
  },
  (token, headers) => [
    upgrade('/main/connection/websocket', ...headers.slice(1)),
    '"id":2,"subscribe"',
    frame(1, `${JSON.stringify({ id: 1, connect: { token } })}\n{"id":2,"subscribe":{"channel":"a"}}`),
  ],
]

const secureContext = createSecureContext()
let users = 0

/** Connects a new user, with cookies as a browser has them. Resolves with undefined, or with what went wrong. */
const subscribe = async (url: string): Promise<string | undefined> => {
  const n = users++
  const token = await signToken({ sub: `user-${n}`, subscribe: '*' }, privateKey)
  const headers = [`Authorization: Bearer ${token}`, `Cookie: theme=${'x'.repeat(2500)}`]
  const [head, success, frames] = transports[n % transports.length]?.(token, headers) ?? ['', '']
  const { hostname: host, port, protocol } = new URL(url)
  const raw = connect({ host, port: Number(port), localAddress: `127.1.${(n >> 7) % 256}.${1 + (n % 128)}` })
  const socket = protocol === 'https:' ? connectTls({ socket: raw, secureContext, rejectUnauthorized: false }) : raw
  const timer = setTimeout(() => socket.destroy(), attemptTimeoutMs)
  let text = ''
  socket.once('data', () => frames && socket.write(frames))
  socket.on('data', (bytes: Buffer) => {
    text += bytes.toString('latin1')
    if (text.includes(success)) socket.destroy()
  })
  socket.on('error', () => {}).write(head)
  await new Promise((resolve) => socket.once('close', resolve))
  clearTimeout(timer)
  return text.includes(success) ? undefined : `${head.split(' ')[1]}: ${text.slice(0, 12)} ${text.slice(-100)}`
}

/** Starts `work` at this rate for the duration of an attack, and resolves with all results. */
const offer = async <Result>(perSecond: number, work: () => Promise<Result>): Promise<Result[]> => {
  const results: Promise<Result>[] = []
  for (const startMs = performance.now(); results.length < perSecond * attackSeconds; await sleep(2))
    while (results.length < (perSecond * (performance.now() - startMs)) / 1000) results.push(work())
  return await Promise.all(results)
}

const underAttack = async (t: Test, way: 'directly' | 'over TLS' | 'behind nginx', titles: readonly string[]) => {
  const site = Site.bare(t)
  // The workers of nginx run as another user, and store large bodies here.
  chmodSync(site.folder, 0o755)
  const keyFile = site.write('jwt.pem', publicKey.export({ type: 'spki', format: 'pem' }).toString())
  const { cert, key } = new Authority(site.folder, 'ca').issue('node')
  const own = {
    directly: [],
    'over TLS': ['--tls-cert', cert, '--tls-key', key],
    'behind nginx': ['--trust-proxy=127.0.0.1'],
  }
  const flags = ['--auth=jwt', '--jwt-key-file', keyFile, '--track-users', '--retention-bytes=32MiB', ...own[way]]
  const node = await startProcess(t, flags, { CARILLON_SECRET: 'a secret that only the tests know' })
  await until('the node is ready', () => node.joined(1))
  const direct = way === 'over TLS' ? node.url.replace('http', 'https') : node.url
  // All three upstreams are this node, so it takes the whole attack.
  const url = way === 'behind nginx' ? await startProxy(site, 'nginx', [direct, direct, direct]) : direct
  const backend = new Publishers([url], await signToken({ sub: 'backend', publish: '*' }, privateKey))
  t.teardown(() => backend.close())
  await backend.measureCapacity(2)
  const capacity = await backend.measureCapacity(3)
  if (capacity === 0) throw new Error(`the backend gets only the statuses ${[...backend.statuses.keys()]}`)
  t.comment(`the capacity is ${Math.round(capacity)} batches a second`)
  for (const title of titles) {
    const script = fileURLToPath(new URL('./anonymous-attacker.js', import.meta.url))
    const attacker = spawn(process.execPath, [script, title, url], { stdio: ['pipe', 'pipe', 'inherit'] })
    await once(attacker.stdout, 'data')
    backend.statuses.clear()
    const [batches, faults] = await Promise.all([
      offer(capacity / 5, () => backend.publish(1)),
      offer(usersPerSecond, () => subscribe(url)),
    ])
    t.ok(attacker.kill('SIGKILL'), 'the attack has lasted')
    const waits = batches.flatMap(({ startMs, confirmedMs }) => (confirmedMs ? confirmedMs - startMs : []))
    const failed = faults.filter((fault) => fault !== undefined)
    compare(t, waits.length / batches.length, '>=', 0.95, `${title}: batches that are confirmed`)
    compare(t, 1 - failed.length / faults.length, '>=', 0.95, `${title}: users that subscribe`)
    const statuses = JSON.stringify(Object.fromEntries(backend.statuses))
    t.comment(
      `${title}: longest publish ${Math.round(Math.max(...waits))} ms, statuses ${statuses}`,
      ...new Set(failed),
    )
    await until('the node has released the attacker', async () => {
      const connections = (await node.status())?.counters['http_connections']
      return connections !== undefined && connections < 1000
    })
  }
  t.notMatch(node.said, /http_internal_error|invariant_broken/)
}

const titles = Object.keys(attacks).filter((title) => title.includes(process.env['CARILLON_SOAK_ATTACK'] ?? ''))

test('an address without a token harms nobody directly', (t) => underAttack(t, 'directly', titles))

test('an address without a token harms nobody behind nginx', (t) => underAttack(t, 'behind nginx', titles))

test('an address without a token harms nobody with TLS handshakes', (t) =>
  underAttack(
    t,
    'over TLS',
    titles.filter((title) => /new connection|immediately|1 kB/.test(title)),
  ))
