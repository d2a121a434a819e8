// Runs the short webhook receivers of docs/guides/online-status.md, and the exact one in Python.
// serverless.test.ts runs the exact one in JavaScript.
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import pg from 'pg'
import { Webhook } from 'standardwebhooks'
import { type Test, test } from 'tap'
import { Cli } from '../../support/cli.js'
import { secrets } from '../../support/kinds-of-nodes.js'
import { startProcess } from '../../support/node-processes.js'
import { connectUser } from '../../support/occupancy.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { makeSecret } from '../../support/webhooks.js'
import { requirePackage } from '../debian.js'
import { Site } from '../tryton/site.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith, toJavaScript } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/online-status.md', text)

/** Makes a project with the receivers and a secret. */
const createProject = (t: Test) => {
  const folder = projectWith(t, {
    'route.js': toJavaScript(printed('console.log(user)')),
    'webhooks.py': readExample('online-status/webhooks.py'),
    'short.py': readExample('online-status/flask_route.py'),
    'exact.py': readExample('online-status/flask_table_route.py'),
  })
  execFileSync('bash', ['-ec', printed('openssl')], { cwd: folder })
  const secret = readFileSync(join(folder, 'webhook-secret'), 'utf8').trim()
  return { folder, secret }
}

type Project = ReturnType<typeof createProject>

const startFlask = async (t: Test, { folder, secret }: Project, name: string, env: NodeJS.ProcessEnv = {}) => {
  requirePackage('python3-flask')
  const args = ['-B', '-m', 'flask', '--app', join(folder, name), 'run', '--port', '0']
  const flask = new Cli(args, { ...env, WEBHOOK_SECRET: secret }, undefined, requirePackage('python3'))
  t.teardown(() => flask.kill())
  const [, url] = await flask.shows(/Running on (http:[\d./:]+)/, 'stderr')
  return { flask, url: `${url}/webhook` }
}

/** Starts a node that posts to `url`. It signs with two secrets, as during a rotation. */
const startSender = async (t: Test, { folder, secret }: Project, url: string) => {
  const secretFile = join(folder, 'node-secrets')
  writeFileSync(secretFile, `${makeSecret('b')}\n${secret}\n`, { mode: 0o600 })
  const config = join(folder, 'carillon.toml')
  const options = printed('webhook-url').replace('https://app.example.org/webhook', url)
  writeFileSync(config, options.replace('"webhook-secret"', JSON.stringify(secretFile)))
  const quick = ['--presence-timeout', '6', '--presence-grace', '0.5']
  return await startProcess(t, ['--auth', 'jwt', '--config', config, ...quick], secrets)
}

/** Posts that the user `forged` has gone offline. Returns the response. */
const post = (url: string, secret: string, version = '01', time = new Date()): Promise<Response> => {
  const body = JSON.stringify({ events: [{ type: 'offline', tenant: 'main', user: 'forged', version }] })
  const headers = {
    'content-type': 'application/json',
    'webhook-id': version,
    'webhook-timestamp': `${Math.floor(time.getTime() / 1000)}`,
    'webhook-signature': new Webhook(secret).sign(version, time, body),
  }
  return fetch(url, { method: 'POST', headers, body })
}

/** Lets a user come and go until `hasPrinted` is true. A node reports no departure before its first webhook. */
const comeAndGo = (t: Test, url: string, hasPrinted: () => boolean) => {
  let visits = 0
  return until('a user has gone offline', async () => {
    const user = await connectUser(t, [url], `zoë-${visits++}`)
    await new Promise((resolve) => setTimeout(resolve, 1500))
    await user.close()
    return hasPrinted()
  })
}

test('the short receiver in JavaScript prints who goes offline, and nothing for a forged request', async (t) => {
  const project = createProject(t)
  process.env['WEBHOOK_SECRET'] = project.secret
  const { POST } = await import(join(project.folder, 'route.js'))
  const logged = t.capture(console, 'log')
  const users: unknown[] = []
  // Like Next.js, this responds with 500 if the handler throws.
  const { host } = await serve(t, async (request, response) => {
    const init = { method: 'POST', headers: request.headers as Record<string, string>, body: await text(request) }
    const { status } = await POST(new Request('http://app/', init)).catch(() => ({ status: 500 }))
    users.push(...logged.args().flat())
    response.writeHead(status).end()
  })
  t.equal((await post(`http://${host}`, makeSecret('c'))).status, 500)
  const node = await startSender(t, project, `http://${host}/webhook`)
  await comeAndGo(t, node.url, () => users.length > 0)
  t.match(users[0], /^zoë-\d+$/)
})

test('the short receiver in Python does the same, and refuses an old request', async (t) => {
  const project = createProject(t)
  const { flask, url } = await startFlask(t, project, 'short.py')
  t.equal((await post(url, makeSecret('c'))).status, 401)
  t.equal((await post(url, project.secret, '01', new Date(Date.now() - 600_000))).status, 401)
  t.equal((await fetch(url, { method: 'POST', headers: { 'webhook-signature': 'ü' } })).status, 401)
  const node = await startSender(t, project, url)
  await t.resolves(comeAndGo(t, node.url, () => /^zoë-\d+$/m.test(flask.stdout)))
  t.notMatch(flask.stdout, 'forged')
})

test('the exact receiver in Python gets past a higher version, and is corrected after an outage', async (t) => {
  requirePackage('python3-psycopg2')
  const project = createProject(t)
  const databaseUrl = `${(await Site.withPostgres(t)).databaseUrl}/postgres`
  const db = new pg.Client(databaseUrl)
  await db.connect()
  t.teardown(() => db.end())
  await db.query(readExample('online-status/schema.sql'))
  const readUsers = async () => (await db.query("SELECT name FROM present WHERE kind = 'user' ORDER BY 1")).rows
  const shows = (names: string) =>
    until(`online: ${names}`, async () => (await readUsers()).map(({ name }) => name).join() === names)

  const { url } = await startFlask(t, project, 'exact.py', { DATABASE_URL: databaseUrl })
  const high = '5000000000000000-0000000000000001'
  t.equal((await post(url, makeSecret('c'), high)).status, 401)
  t.equal((await post(url, project.secret, high)).status, 204)
  const late = await post(url, project.secret)
  t.strictSame([late.status, late.headers.get('stored-version')], [409, high])

  const node = await startSender(t, project, url)
  await connectUser(t, [node.url], 'ann')
  const leaving = await connectUser(t, [node.url], 'zoë')
  await shows('ann,zoë')
  await node.kill()
  await leaving.close()
  node.start()
  await t.resolves(shows('ann'))
})
