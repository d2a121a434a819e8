// Runs the recipes for backends, as they are printed, while all nodes are down.
//
// The other examples meet an outage in the tests that run them anyway: pages.test.ts, snippets.test.ts,
// live-cursors.test.ts, open-channels.test.ts, webhooks.test.ts, serverless.test.ts, access.test.ts, guides.test.ts and
// outbox.test.ts, and in other folders python/document.test.ts, streams/*.test.ts and chat/next.test.ts.
import { join } from 'node:path'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { Cli, run } from '../../support/cli.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { connectUser } from '../../support/occupancy.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { requireVenv, source } from '../python/python.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith, toJavaScript } from './project.js'

const printed = (guide: string, text: string): string => blockWith(`docs/guides/${guide}.md`, text)

const importBus = "import { bus } from './bus.js'\n"

/** The route for tokens, and a request for one. */
const tokenServer = `${readExample('recipes/token-route.js').replace("'jwt-secret'", "new URL('jwt-secret', import.meta.url)")}
  const login = (_request, response, next) => next(void (response.locals.user = { id: 'ann' }))
  const server = express().use(login, tokens).listen(0, '127.0.0.1', async () => {
    const { status } = await fetch('http://127.0.0.1:' + server.address().port + '/api/token', { method: 'POST' })
    console.log(status)
    process.exit()
  })`

const myapp = `def current_user_id(): return 1
async def generate(prompt): yield prompt`

test('while all nodes are down', async (t) => {
  const tracking = ['--track-users', '--track-channels', 'feed:*']
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt', ...tracking, ...suspectFlags], [], secrets)
  t.teardown(() => cluster.stop())
  const servers = JSON.stringify(cluster.urls)
  const folder = projectWith(t, {
    'bus.js': `import { connect } from 'carillon/client'\nexport const bus = connect({ servers: ${servers}, token: '${apiKey}' })`,
    'email.js': "export const sendEmail = (to) => console.log('email to', to)",
    'notify.js': `${importBus}${toJavaScript(readExample('online-status/notify.ts'))}await notify(bus, '42', 'Hello')`,
    'feeds.js': toJavaScript(readExample('online-status/feeds.ts')),
    'invalidate.js': `${importBus}${printed('recipes', "publish('cache'")}`,
    'erase.js': printed('deleting-data', 'bus.purge'),
    'ban.js': `${importBus}${printed('channels-and-permissions', "ban: 'forever'")}`,
    'tokens.js': tokenServer,
    'jwt-secret': jwtSecret,
    'bus.py': `import carillon\nSERVERS = ${servers}\nbus = carillon.Client(SERVERS, token='${apiKey}')`,
    'erase.py': `${readExample('deleting-data/erase.py')}erase_user('42')`,
    'myapp.py': myapp,
    'main.py': readExample('llm-streaming/fastapi_app.py'),
  })
  const pythonEnv = { PYTHONPATH: source, PYTHONDONTWRITEBYTECODE: '1', CARILLON_API_KEY: apiKey }
  const node = (file: string) => run([join(folder, file)], '', {}, process.execPath)
  const python = (file: string) => run([join(folder, file)], '', pythonEnv, requirePackage('python3'))

  const bus = connect({ servers: cluster.urls, token: apiKey, onError: () => {} })
  t.teardown(() => bus.close())
  const { runFeeds } = await import(join(folder, 'feeds.js'))
  t.capture(console, 'error')
  let quotes = 0
  void runFeeds(bus, () => ({ quote: ++quotes }))
  const user = await connectUser(t, cluster.urls, '42')
  const received: number[] = []
  user.subscribe('feed:42', ({ message }) => message && received.push(message['quote']))
  await until('the feed runs', () => received.length > 0)

  await cluster.stop()
  const quotesBefore = quotes

  const checkFastApi = async (): Promise<void> => {
    const server = new Cli(
      ['--app-dir', folder, '--port', '0', 'main:app'],
      pythonEnv,
      undefined,
      requireVenv('current', 'uvicorn'),
    )
    t.teardown(() => server.kill())
    const [, url] = await server.shows(/running on (\S+) /, 'stderr')
    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: '{"prompt":"hi"}' }
    t.equal((await fetch(`${url}/responses`, request)).status, 200, 'FastAPI responds')
    await t.resolves(server.shows(/UnreachableError/, 'stderr'), 'and logs that the response has failed')
  }

  // Most of them wait for a timeout of 30 s, so they run together.
  const unreachable = /UnreachableError/
  await Promise.all([
    t.resolveMatch(node('notify.js'), { code: 0, stdout: 'email to 42', stderr: unreachable }, 'the email is sent'),
    t.resolveMatch(node('invalidate.js'), { code: 0, stderr: unreachable }, 'an invalidation does not end the process'),
    t.resolveMatch(node('tokens.js'), { code: 0, stdout: '200' }, 'users get tokens'),
    t.resolveMatch(node('ban.js'), { code: 1, stderr: unreachable }, 'a ban fails'),
    t.resolveMatch(node('erase.js'), { code: 1, stderr: unreachable }, 'an erasure fails'),
    t.resolveMatch(python('erase.py'), { code: 1, stderr: unreachable }, 'also in Python'),
    checkFastApi(),
  ])

  const lastOutdated = quotes
  await until('three more quotes', () => quotes >= lastOutdated + 3)
  for (const each of cluster.nodes) each.start()
  await until('the feed has resumed', () => received.some((quote) => quote > lastOutdated))
  const outdated = received.filter((quote) => quote > quotesBefore && quote <= lastOutdated)
  t.strictSame(outdated, [], 'the feed has queued no quotes')
})
