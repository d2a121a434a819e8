import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pino } from 'pino'
import { type Test, test } from 'tap'
import { adminSettings } from '../../src/server/auth/api-key-lines.js'
import { redact } from '../../src/server/node/logger.js'
import { talk } from '../integration/server/node/raw-requests.js'
import { mint, rsa } from '../support/auth-server.js'
import { Cli } from '../support/cli.js'
import { compare } from '../support/compare.js'
import { freePort, host } from '../support/free-port.js'
import { limitsEnv } from '../support/limits.js'
import { SocketReader } from '../support/push-clients.js'
import { until } from '../support/until.js'

test('a value logged under the name of a secret is removed', (t) => {
  const lines: string[] = []
  const log = pino({}, { write: (line: string) => void lines.push(redact(line)) })
  const names = [
    'secret',
    'secrets',
    'token',
    'tokens',
    'ticket',
    'authorization',
    'cookie',
    'password',
    'jwtSecret',
    'apiKey',
  ]
  for (const name of names) {
    log.info({ [name]: 'canary' })
    log.info({ options: { [name]: 'canary' } })
    log.error({ err: Object.assign(new Error('x'), { request: { headers: { [name]: 'canary' } } }) })
  }
  t.notMatch(lines.join(''), /canary/)
  t.equal(lines.filter((line) => line.includes('[Redacted]')).length, 3 * names.length)
  t.end()
})

interface Secrets {
  readonly [name: string]: string
}

/** Every way to send a token, valid or not, on every path, for both HTTP parsers. */
const assail = async (port: number, { good = '', bad = '', ticket = '' }: Secrets): Promise<void> => {
  const body = '{"channels":["a"],"timeout":0}'
  const heads = [good, bad].flatMap((token) => [
    [`Authorization: Bearer ${token}`],
    [`authorization: bearer  ${token}`],
    [`Authorization: Basic ${token}`],
    [`Authorization: ${token}`],
    [`Cookie: carillon=${token}; other=${token}`],
    [`Cookie: ${token}`],
    [`Authorization: Bearer ${token}`, `Authorization: Bearer ${token}`],
    [`Authorization: Bearer ${token}`, `X-${token.slice(0, 20)}: ${token}`],
    [`Authorization: Bearer ${token}\u0001`],
    [`Authorization : Bearer ${token}`],
    [`Idempotency-Key: ${token}`, `Authorization: Bearer ${token}`],
    [`Referer: http://h/?ticket=${token}`, `Origin: http://${token.slice(0, 20)}.example`],
  ])
  const paths = ['', '/poll', '/publish', '/notify', '/ticket', '/events?channel=a', '/nothing', '/socket?channel=a']
  const targets = paths.map((path) => `/main/bus${path}`)
  const urls = [good, bad, ticket].flatMap((each) => [
    `/main/bus/events?channel=a&ticket=${each}`,
    `/main/bus/events?ticket=${each}&channel=%ff`,
    `/main/bus/events?ticket=${each}`,
    `/main/bus/socket?ticket=${each}`,
    `/main/bus/poll?ticket=${each}`,
    `/main/bus/events/${each}?ticket=${each}`,
    `/${each}/bus/publish`,
    `/metrics?ticket=${each}`,
    `/cluster?ticket=${each}`,
    `/?ticket=${each}#${each}`,
    `http://h/main/bus/events?ticket=${each}`,
    `/main/bus/events?channel=a&ticket=${each}${'x'.repeat(9000)}`,
  ])
  const post = (target: string, more: readonly string[], text = body): string =>
    [`POST ${target} HTTP/1.1`, 'Host: h', 'Content-Type: application/json', `Content-Length: ${text.length}`]
      .concat(more, 'Connection: close', '', text)
      .join('\r\n')
  const get = (target: string, more: readonly string[] = []): string =>
    [`GET ${target} HTTP/1.1`, 'Host: h', ...more, 'Connection: close', '', ''].join('\r\n')
  const bodies = [good, bad].flatMap((each) => [
    `{"channels":["${each}"],"timeout":0,"cursor":"${each}"}`,
    `{"${each}`,
    each,
  ])
  const requests = [
    ...targets.flatMap((target) => heads.map((head) => post(target, head))),
    ...targets.flatMap((target) => heads.slice(0, 6).map((head) => get(target, head))),
    ...urls.map((url) => get(url)),
    ...urls.map((url) => post(url, [])),
    ...bodies.flatMap((text) => targets.map((target) => post(target, [`Authorization: Bearer ${good}`], text))),
    `${good} ${bad}\r\n\r\n`,
    get('/cluster', [`Authorization: Bearer ${good}`, `X-Long: ${bad.repeat(100)}`]),
  ]
  // Push connections stay open, so only their first bytes are read.
  const isStream = (request: string): boolean => /^GET \S*\/(events|socket)/.test(request)
  for (const request of requests.filter((each) => !isStream(each))) await talk(port, request)
  const streams = requests.filter(isStream).map((request) => talkBriefly(port, request))
  await Promise.all(streams)
}

const talkBriefly = async (port: number, request: string): Promise<void> => {
  const controller = new AbortController()
  const [, target = ''] = request.split(' ')
  const headers = request
    .split('\r\n')
    .slice(1)
    .flatMap((line): [string, string][] => {
      const [, name = '', value = ''] = /^(Authorization|Cookie): (.*)$/.exec(line) ?? []
      return name === '' || /[^ -~]/.test(value) ? [] : [[name, value]]
    })
  if (target.startsWith('http')) return
  const response = await fetch(`http://${host}:${port}${target}`, { headers, signal: controller.signal }).catch(
    () => {},
  )
  controller.abort()
  await response?.body?.cancel().catch(() => {})
}

const start = async (t: Test, args: readonly string[], env: NodeJS.ProcessEnv): Promise<Cli> => {
  const limits = { http: { reportMs: 0 }, peer: { reportMs: 0 } }
  const cli = new Cli(['start', '--log-level', 'debug', '--long-poll-timeout', '0.1', ...args], {
    ...env,
    ...limitsEnv(limits),
  })
  t.teardown(() => cli.kill())
  await cli.shows(/started/, 'stderr')
  return cli
}

/** The parts that reveal a secret: payload and signature of a token. The first part is equal in all tokens. */
const partsOf = (secret: string): readonly string[] => {
  const parts = secret.split('.')
  return (parts.length === 3 ? parts.slice(1) : parts).map((part) => part.slice(0, 30))
}

test('no token, ticket, cookie, secret or password is in any line of a log, at any level', async (t) => {
  const secrets: Secrets = {
    peer: 'canary-of-peers-0123456789-0123456789',
    otherCluster: 'canary-of-another-cluster-0123456789',
    jwt: 'canary-of-who-signs-tokens-0123456789',
    server: 'canary-of-servers-0123456789',
    database: 'canary-of-the-database',
    bad: 'eyJhbGciOiJIUzI1NiJ9.canaryofabadtoken.canaryofabadtoken',
    good: await mint(
      { subscribe: ['*'], publish: ['*'] },
      { key: Buffer.from('canary-of-who-signs-tokens-0123456789') },
    ),
  }
  const folder = t.testdir({
    jwt: `${secrets.jwt}\n`,
    tokens: `${secrets.server} ${adminSettings}\n`,
    peer: `${secrets.peer}\n`,
  })
  const ports = await Promise.all(Array.from({ length: 8 }, freePort))
  const at = (i: number): string => `${host}:${ports[i]}`
  const listen = (i: number, name: string): string[] => ['--listen', at(i), '--peer-listen', at(i + 1), '--name', name]
  const own = ['--auth', 'jwt', '--secret-file', join(folder, 'peer'), '--api-key-file', join(folder, 'tokens')]
  const one = await start(
    t,
    [...listen(0, 'json'), '--quorum', '2', ...own, '--jwt-secret-file', join(folder, 'jwt')],
    {},
  )
  const two = await start(t, [...listen(2, 'text'), '--join', at(1), '--log-format', 'text', '--auth', 'jwt'], {
    CARILLON_SECRET: secrets.peer,
    CARILLON_JWKS_URL: `http://${at(6)}/keys`,
    CARILLON_JWT_AUDIENCE: 'push',
    CARILLON_TRYTON_LISTEN: `postgresql://user:${secrets.database}@${at(7)}/main`,
  })
  await start(t, [...listen(4, 'foreign'), '--join', `${at(1)},${at(3)}`], { CARILLON_SECRET: secrets.otherCluster })
  const [port = 0, , other = 0] = ports
  await until('two nodes are linked', () => /linked peer=json/.test(two.stderr))
  await until('they serve', async () => (await fetch(`http://${at(0)}/readyz`)).ok)

  const authorization = { Authorization: `Bearer ${secrets.good}` }
  const issued = await fetch(`http://${at(0)}/main/bus/ticket`, { method: 'POST', headers: authorization })
  const { ticket } = (await issued.json()) as { ticket: string }
  const foreign = await mint({ subscribe: ['*'] }, { key: rsa().privateKey, alg: 'RS256' })
  const all: Secrets = { ...secrets, ticket, foreign }
  const asked = await fetch(`http://${at(2)}/cluster`, { headers: { Authorization: `Bearer ${foreign}` } })
  t.equal(asked.status, 503, 'a request from the machine itself needs a token, too')
  const events = { headers: { Authorization: `Bearer ${foreign}` } }
  t.equal((await fetch(`http://${at(2)}/main/bus/events?channel=a`, events)).status, 503)
  const socket = new SocketReader(port, `/main/bus/socket?ticket=${ticket}`)
  await socket.send({
    type: 'subscribe',
    subscription: 1,
    id: secrets.good ?? '',
    channels: [`a ${ticket.slice(0, 100)}`],
    token: secrets.bad,
  })
  await socket.frames.first(1)
  socket.close()
  await Promise.all([assail(port, all), assail(other, all)])
  await until('the foreign node has been refused', () => /peer[ _]rejected/.test(one.stderr))
  await until('the keys have been asked for', () => /keys[ _]unavailable/.test(two.stderr))
  await until('the database has been asked', () => /tryton[ _]lost/.test(two.stderr))

  writeFileSync(join(folder, 'tokens'), secrets.server?.slice(0, 10) ?? '')
  one.process.kill('SIGHUP')
  await one.shows(/reload_failed/, 'stderr')
  writeFileSync(join(folder, 'tokens'), `${secrets.server} ${adminSettings}\n${secrets.bad} admin\n`)
  one.process.kill('SIGHUP')
  await one.shows(/"reloaded"/, 'stderr')
  for (const cli of [one, two]) {
    cli.process.kill('SIGTERM')
    const { stdout, stderr, code } = await cli.ended
    t.equal(code, 0)
    const lines = (stdout + stderr).split('\n')
    compare(t, lines.length, '>', 100, 'much has been logged')
    for (const [name, secret] of Object.entries(all)) {
      const parts = partsOf(secret)
      t.strictSame(
        lines.filter((line) => parts.some((part) => line.includes(part))),
        [],
        name,
      )
    }
  }
})
