import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { freePort } from '../../support/free-port.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { serve } from '../../support/serve.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { Site } from '../tryton/site.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith, reactProjectWith } from './project.js'

// The recipes for tokens and React as one application: Express, Vite, and three nodes behind one nginx with HTTP/1.1.

const secret = 'a secret that is long enough to sign tokens\n'
const recipe = (text: string): string => blockWith('docs/guides/recipes.md', text)
const reactGuide = (text: string): string => blockWith('docs/guides/react.md', text)
const channels = 50

/** Of ten requests for a token, one gets an error and one gets no response. */
const backend = `
  import express from 'express'
  import { tokens } from './tokens.js'
  let requests = 0
  const server = express()
    .get('/api/notifications', (_request, response) => response.json(['once']))
    .use('/api', (_request, response, next) => {
      response.locals.user = { id: 'ann' }
      if (++requests % 10 === 4) response.sendStatus(502)
      else if (requests % 10 !== 8) next()
    })
    .use(tokens, express.static('dist'))
    .listen(0, '127.0.0.1', () => console.log(server.address().port))`

const main = `
  import { StrictMode } from 'react'
  import { createRoot } from 'react-dom/client'
  import { bus } from './bus.js'
  import { Notifications } from './hook.tsx'
  import { Online } from './online.tsx'
  import { Realtime } from './realtime.tsx'
  const page = <Realtime user="ann"><Notifications userId="ann" /><Online room="all" /></Realtime>
  createRoot(document.body.appendChild(document.createElement('div'))).render(<StrictMode>{page}</StrictMode>)

  const seen = Array.from({ length: ${channels} }, () => [])
  const results = []
  const transports = new Set()
  const onStatus = ({ type, transport }) => type !== 'waiting' && transports.add(transport ?? type)
  const all = seen.map((list, i) => bus.subscribe('room:' + i, ({ type, message }) => list.push(message?.n ?? type), { onStatus }))
  Object.assign(window, { seen, results, transports, ready: Promise.all(all.map(({ ready }) => ready)) })
  window.publish = (n) => bus.publish('from' + location.hash, { n }).then(() => results.push(n), (error) => results.push(String(error)))`

const startApplication = async (t: Test): Promise<{ readonly url: string; readonly cluster: ProcessCluster }> => {
  const folder = reactProjectWith(t, {
    'jwt-secret': secret,
    'backend.js': backend,
    'tokens.js': readExample('recipes/token-route.js')
      .replace('600', '3')
      .replace("'news'] }", "'room:*', 'presence:all'], publish: ['from#*', 'presence:all'] }"),
    'bus.js': readExample('recipes/bus.js').replace(', token }', ', token, transport: location.hash.slice(1) }'),
    'realtime.tsx': reactGuide('<CarillonProvider').replace('user={user}', '$& transport={location.hash.slice(1)}'),
    'hook.tsx': reactGuide('useLiveData'),
    'online.tsx': reactGuide('function Online'),
    'main.jsx': main,
    'index.html': '<!doctype html><body><script type="module" src="./main.jsx"></script>',
  })
  // StrictMode acts only in development.
  const env = { ...process.env, NODE_ENV: 'development' }
  execFileSync(process.execPath, ['node_modules/vite/bin/vite.js', 'build'], { cwd: folder, env, stdio: 'pipe' })
  const express = spawn(process.execPath, ['backend.js'], { cwd: folder, stdio: ['ignore', 'pipe', 'inherit'] })
  t.teardown(() => express.kill())
  const port = String(await once(express.stdout, 'data')).trim()
  const flags = ['--auth', 'jwt', '--jwt-secret-file', join(folder, 'jwt-secret'), '--jwt-leeway', '0']
  const cluster = await ProcessCluster.launch(3, flags)
  t.teardown(() => cluster.stop())
  const configuration = readText('docs/deploy/nginx.conf')
    .replace('    location / {\n', blockWith('docs/operations/load-balancing.md', 'location /push/'))
    .replace('127.0.0.1:3000', `127.0.0.1:${port}`)
    // Its workers may not write to the folder of the test.
    .replace('proxy_buffering', 'client_body_buffer_size 1m;\nproxy_buffering')
  return { url: await Site.bare(t).nginx(cluster.urls, cluster.urls[0] ?? '', configuration), cluster }
}

test('the proxy of Vite passes a WebSocket on', async (t) => {
  const { url } = await startNode(t)
  const folder = projectWith(t, {
    'vite.config.js': readExample('recipes/vite.config.js').replace('http://127.0.0.1:7400', url),
  })
  const port = await freePort()
  const args = ['node_modules/vite/bin/vite.js', '--host', '127.0.0.1', '--port', `${port}`]
  const vite = spawn(process.execPath, args, { cwd: folder, stdio: 'ignore' })
  t.teardown(() => vite.kill())
  const bus = connect({ servers: [`http://127.0.0.1:${port}/push`] })
  t.teardown(() => bus.close())
  await bus.publish('a', {})
  t.match(await new Promise((onStatus) => bus.subscribe('a', { onStatus })), { transport: 'ws' })
})

test('a page without React drops its data after a sign-out, and never acts as the user of a second tab', async (t) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret: secret.trim(), corsOrigin: ['*'] })
  const script = readExample('recipes/bus.js').replace("'carillon/client'", "'/carillon.js'").replace('/push', url)
  const { host } = await serve(t, async ({ url: path, headers }, response) => {
    const sub = headers.cookie?.slice('user='.length)
    if (path === '/carillon.js')
      return response.setHeader('Content-Type', 'text/javascript').end(readText('dist/client/carillon.js'))
    if (path?.startsWith('/api/') && !sub) return response.writeHead(401).end()
    if (path === '/api/notifications') return response.end(JSON.stringify([`for ${sub}`]))
    if (path === '/api/token')
      return response.end(await signToken({ sub: `${sub}`, subscribe: 'user:17', publish: `by:${sub}` }, secret))
    const code = `${script}\n${recipe("subscribe('user:17'")}\nObject.assign(window, { bus, load })`
    const html = path === '/' ? `<h1>${sub}</h1><output></output><script type="module">${code}</script>` : ''
    return response.setHeader('Content-Type', 'text/html').end(html)
  })
  const context = await (await launch(t)).newContext()
  const [page, second] = [await context.newPage(), await context.newPage()]
  await second.goto(`http://${host}/login`)
  await second.evaluate("document.cookie = 'user=ann'")
  await page.goto(`http://${host}/`)
  const isConnected = "window.bus?.status.type === 'connected'"
  await page.waitForFunction(isConnected)

  // Ann's token lacks this channel, so the client asks for a new token.
  await second.evaluate("document.cookie = 'user=bob'")
  await page.evaluate("void bus.publish('by:bob', {})")
  await page.waitForSelector('h1:text("bob")')
  const reader = connect({ servers: [url], token: await signToken({ sub: 'reader', subscribe: '*' }, secret) })
  t.teardown(() => reader.close())
  t.strictSame((await reader.history('by:bob')).messages, [])

  await page.waitForFunction(isConnected)
  await page.waitForSelector('output:text("for bob")')
  await context.clearCookies()
  await page.evaluate('load()')
  await page.waitForSelector('output:empty', { state: 'attached' })
  await page.evaluate("void bus.publish('forbidden', {})")
  await page.waitForURL('**/login')
})

test('pages with 50 subscriptions and tokens of 3 s get every message once, while each node is killed', async (t) => {
  const { url, cluster } = await startApplication(t)
  const browser = await launch(t)
  const problems: string[] = []
  const open = async (transport: string) => {
    const page = await openPage(t, browser)
    page.on('pageerror', (error) => problems.push(error.message))
    page.on('request', (request) => request.url().startsWith(url) || problems.push(request.url()))
    page.on('response', async (response) => {
      const text = response.url().includes('/cluster') ? await response.text().catch(() => '') : ''
      if (text.includes('127.0.0.1')) problems.push(text)
    })
    await page.goto(`${url}/#${transport}`)
    await page.evaluate('window.ready')
    return { transport, page }
  }
  const tabs = await Promise.all(['ws', 'sse', 'poll'].map(open))
  const token = () => signToken({ sub: 'backend', publish: '*', subscribe: '*' }, secret)
  const bus = connect({ servers: cluster.urls, token })
  t.teardown(() => bus.close())

  let isKilling = true
  const killNodes = async (): Promise<void> => {
    for (const node of cluster.nodes) {
      await sleep(3000)
      await node.kill()
      await sleep(1000)
      node.start()
      await cluster.joined()
    }
  }
  const killing = killNodes().finally(() => {
    isKilling = false
  })
  const all: number[] = []
  for (let n = 0; isKilling; n++) {
    all.push(n)
    await Promise.all(Array.from({ length: channels }, (_, i) => bus.publish(`room:${i}`, { n })))
    for (const { page } of tabs) await page.evaluate(`void publish(${n})`)
    await sleep(300)
  }
  await killing

  for (const { transport, page } of tabs) {
    const isDone = `[results, ...seen].every(({ length }) => length >= ${all.length})`
    await until(`${transport} has all`, () => page.evaluate<boolean>(isDone))
    t.strictSame(
      await page.evaluate('seen'),
      Array(channels).fill(all),
      `${transport}: ${all.length} messages of each channel`,
    )
    t.strictSame(await page.evaluate('results'), all, 'all its publishes have succeeded')
    t.strictSame(await page.locator('li').allTextContents(), ['once'], 'the hook survives StrictMode')
    t.strictSame(await page.locator('p').allTextContents(), ['1 online: ann'], 'all pages are one member')
    t.match(await page.evaluate('[...transports].join()'), new RegExp(`^${transport}(,poll)?$`))
    const stored: number[] = []
    for await (const { message } of bus.subscribe(`from#${transport}`, { from: 'earliest' }))
      if (stored.push(message?.['n']) === all.length) break
    t.strictSame(stored, all, 'and are stored once')
  }
  t.strictSame(problems, [])
})
