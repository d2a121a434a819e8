import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import type { Page, Route } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import { freePort, host } from '../../support/free-port.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { limitsEnv, suspectFlags, testDefaults } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { expectStatus } from '../../support/request.js'
import { until } from '../../support/until.js'
import { launch, typeUntilShown, View } from '../browser/view.js'
import { codeBlocks, read } from './markdown.js'
import { exampleFiles, exampleProject } from './project.js'

// The application of docs/examples, and the tutorial that builds it.

const browser = await launch(tap)

// links.test.ts compares each excerpt with its file.
test('the tutorial links to each file of the application, and shows only excerpts of those', (t) => {
  const tutorial = read('docs/getting-started/tutorial.md')
  for (const file of exampleFiles) t.ok(tutorial.includes(`](../examples/${file})`), file)
  const paths = exampleFiles.map((file) => `docs/examples/${file}`)
  const shown = codeBlocks(tutorial).filter(({ language }) => language !== 'sh')
  for (const { excerptOf = '', line } of shown) t.ok(paths.includes(excerptOf), `line ${line}`)
  t.end()
})

test('the application names the packed Carillon, and the versions that the tests use', (t) => {
  const { dependencies, devDependencies } = JSON.parse(read('docs/examples/package.json'))
  const { packages } = JSON.parse(read('test/interop/client-programs/package-lock.json'))
  const { carillon, ...others } = { ...dependencies, ...devDependencies }
  t.equal(carillon, `file:carillon-${JSON.parse(read('package.json')).version}.tgz`)
  for (const [name, version] of Object.entries(others)) t.equal(version, packages[`node_modules/${name}`].version, name)
  t.end()
})

const isFree = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const server = createServer().on('error', () => resolve(false))
    server.listen(port, host, () => server.close(() => resolve(true)))
  })

/** Runs the command of `npm start`, with tokens that are valid for 3 s. */
const startApplication = async (t: Test) => {
  const port = await until('four free ports in a row', async () => {
    const first = await freePort()
    return (await Promise.all([1, 2, 3].map((i) => isFree(first + i)))).every(Boolean) && first
  })
  const folder = exampleProject(t)
  const settings = {
    PORT: `${port}`,
    FIRST_NODE_PORT: `${port + 1}`,
    TOKEN_SECONDS: '3',
    CARILLON_PRESENCE_TIMEOUT: '20',
    CARILLON_SUSPECT_TIMEOUT: `${testDefaults.suspectTimeout}`,
    ...limitsEnv(),
  }
  const env = { ...process.env, ...settings, CARILLON_JWT_LEEWAY: '0' }
  // Vite runs a changed text of our modules under their names, which would spoil their coverage.
  const child = spawn(process.execPath, ['start.js'], { cwd: folder, env: { ...env, NODE_V8_COVERAGE: '' } })
  const closed = once(child, 'close')
  t.teardown(() => child.kill() && closed)
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text) => {
      output += text
    })
  const hasStarted = () => output.includes('The application is at') && output.includes('ready: node-1')
  await until('the application starts', hasStarted).catch((cause) => {
    throw new Error(output, { cause })
  })
  const printedKey = await until('the terminal shows the API key', () => /API key: \S+ \w+=(\S+)\n/.exec(output)?.[1])
  return { url: `http://${host}:${port}`, folder, printedKey }
}

const textsOf = (page: Page, selector: string): Promise<string[]> => page.locator(selector).allTextContents()

const say = async (page: Page, text: string, status = 204): Promise<void> => {
  await page.fill('input', text)
  const [response] = await Promise.all([page.waitForResponse('**/api/chat'), page.press('input', 'Enter')])
  await expectStatus({ status: response.status(), text: response.statusText() }, status)
}

const logIn = async (t: Test, url: string, name: string): Promise<View> => {
  const view = await View.open(browser, url, { viewport: { width: 390, height: 800 } })
  t.teardown(() => view.close())
  await view.page.fill('input', name)
  await view.page.click('button')
  await view.shows('.members', new RegExp(name))
  return view
}

/** Returns what the tutorial tells a reader to open and click, if the app's header shows `appPort`. */
const readFailoverSteps = (firstPort: number, appPort: number) => {
  const [, steps = ''] = /To watch a failover:\n\n(.*?)\n\n/s.exec(read('docs/getting-started/tutorial.md')) ?? []
  const offset = firstPort - Number(/FIRST_NODE_PORT\D+(\d+)/.exec(read('docs/examples/start.js'))?.[1])
  const names = new Map([...steps.matchAll(/(\d+) is `(.*?)`/g)].map(([, port, name]) => [Number(port) + offset, name]))
  const otherPort = [...names.keys()].find((port) => port !== appPort)
  const [, link, verb] =
    /Click \*\*(.*?)\*\*, and then the \*\*(.*?)\*\* button with the name of the app's/.exec(steps) ?? []
  if (!link) throw new Error(`the tutorial has other steps: ${steps}`)
  const pagePort = steps.includes('Open one of the **other** two ports') ? otherPort : appPort
  return { pagePort, link, button: `${verb} ${names.get(appPort)}` }
}

test('two users get everything once, while tokens expire and a node is stopped as the tutorial says', async (t) => {
  const { url, folder, printedKey } = await startApplication(t)
  const ann = await logIn(t, url, 'Ann')
  const bo = await logIn(t, url, 'Bo')
  await typeUntilShown(bo.page.locator('input'), 'h', ann.page.locator('.typing', { hasText: /^Bo is typing…$/ }))
  await ann.page.waitForSelector('.typing:empty', { state: 'attached' })
  t.pass('a signal appears and ends')

  await ann.page.press('select', 'ArrowDown')
  for (const view of [ann, bo]) await view.shows('.members li', /Annbusy/)
  t.equal(await ann.page.locator('select:focus').count(), 1, 'the status field keeps the focus')

  let tokens = 0
  ann.page.on('response', (response) => {
    if (response.url().endsWith('/api/token')) tokens++
  })
  const said: string[] = []
  const talkUntilTwoRefreshes = async (): Promise<void> => {
    for (const goal = tokens + 2; tokens < goal; await bo.page.waitForTimeout(400)) {
      const text = `message ${said.length}`
      said.push(text)
      await say((said.length % 2 ? ann : bo).page, text)
    }
  }
  await talkUntilTwoRefreshes()
  const address = await ann.shows('output.live', /:\d+$/)
  const { pagePort, link, button } = readFailoverSteps(Number(new URL(url).port) + 1, Number(address.split(':')[1]))
  const status = await View.open(browser, `http://${host}:${pagePort}`)
  await status.page.getByLabel('API key').fill(printedKey)
  await status.page.keyboard.press('Enter')
  // The link moves down when the status appears. A click could begin on the link and end on a chart.
  await status.page.getByRole('link', { name: link }).press('Enter')
  await status.page.getByRole('button', { name: button }).click()
  await ann.shows('output.live', new RegExp(`^(?!${address})`))
  t.pass("the app's header shows another node")
  status.close()
  await talkUntilTwoRefreshes()

  // The backend publishes the message, but the browser gets an error. Bo begins the next one, and then sends it again.
  const loseResponse = (route: Route) => route.fetch().then(() => route.fulfill({ status: 502 }))
  await bo.page.route('**/api/chat', loseResponse, { times: 1 })
  said.push('only once')
  await say(bo.page, 'only once', 502)
  await bo.page.fill('input', 'the next one')
  await bo.shows('[role=alert]', /did not confirm “only once”/)
  await bo.page.click('text=Send again')
  await bo.page.waitForSelector('[role=alert]', { state: 'detached' })
  t.equal(await bo.page.inputValue('input'), 'the next one')

  said.push('an address is no mention: sales@ann.example.com, josé@ann.example.com')
  await say(bo.page, 'an address is no mention: sales@ann.example.com, josé@ann.example.com')

  const mention = 'look, @a @b @c @d @e @f @g @h @i @j @Ann'
  said.push(mention)
  await say(bo.page, mention)

  const check = async (view: View, name: string, notifications: readonly string[]): Promise<void> => {
    await view.shows('.posts', /look/)
    await view.shows('.members', /Ann.*Bo|Bo.*Ann/)
    await view.shows('.dashboard', /Open carts\d.*Orders\d.*Visitors\d/)
    if (notifications.length > 0) await view.shows('.notifications', /look/)
    t.strictSame(await textsOf(view.page, '.posts li p'), said.slice(-50), `${name} has each message once and in order`)
    t.strictSame((await textsOf(view.page, '.members span')).sort(), ['Ann', 'Bo'])
    t.strictSame(await textsOf(view.page, '.notifications li p'), notifications)
    t.strictSame(view.errors, [])
  }
  await check(ann, 'Ann', [mention])
  await check(bo, 'Bo', [])
  await ann.shows('.members li', /Annbusy/)
  await ann.page.reload()
  await ann.shows('.members li', /Annbusy/)
  t.equal(await ann.page.inputValue('select'), 'busy', 'a status outlasts a killed node and a reload')
  await check(ann, 'a page that opens late', [mention])
  t.equal(await ann.overhang(), 0)
  t.strictSame(await ann.flaws(), [])

  await bo.page.click('text=Log out')
  await bo.shows('button', /Log in/)
  // A user who leaves just after a failover is reported after the presence timeout.
  await ann.page.waitForSelector('.posts:has-text("bo went offline")')
  await ann.page.waitForSelector('.members li:has-text("Bo")', { state: 'detached' })
  t.strictSame(bo.errors, [])
  const { request } = bo.page
  t.equal((await request.post(`${url}/api/token`)).status(), 401, 'a user who has logged out gets no token')
  t.equal((await request.post(`${url}/login`, { form: { name: '*' } })).status(), 400, 'a name is not a pattern')
  t.equal((await request.get(`${url}/@fs${folder}/jwt-secret`)).status(), 403, 'Vite does not serve the secret')
})

test('the production build shows a gap after all nodes have restarted, and goes on', async (t) => {
  const cwd = exampleProject(t)
  writeFileSync(join(cwd, 'jwt-secret'), jwtSecret)
  const commands = [...read('docs/getting-started/tutorial.md').matchAll(/`npx vite (build .*?)`/g)]
  t.equal(commands.length, 2)
  const options = { cwd, env: { ...process.env, NODE_V8_COVERAGE: '' } }
  for (const [, args = ''] of commands)
    execFileSync(process.execPath, ['node_modules/vite/bin/vite.js', ...args.split(' ')], options)

  const port = await freePort()
  const url = `http://${host}:${port}`
  const config = join(cwd, 'carillon.toml')
  writeFileSync(config, read('docs/examples/carillon.toml').replace('"jwt-secret"', `"${cwd}/jwt-secret"`))
  const flags = ['--config', config, '--auth', 'jwt', '--cors-origin', url, ...suspectFlags]
  const cluster = await ProcessCluster.launch(1, flags, [], { CARILLON_API_KEY: apiKey })
  t.teardown(() => cluster.stop())
  const main = `import express from 'express'
    import { app } from './dist/app.js'
    app.use(express.static('web/dist')).listen(${port}, '${host}', () => console.log('listening'))`
  writeFileSync(join(cwd, 'main.js'), main)
  const env = { ...options.env, CARILLON_SERVER: cluster.urls.join(), CARILLON_API_KEY: apiKey }
  const backend = spawn(process.execPath, ['main.js'], { cwd, env, stdio: ['ignore', 'pipe', 'inherit'] })
  t.teardown(() => backend.kill())
  await once(backend.stdout, 'data')

  const ann = await logIn(t, url, 'Ann')
  await say(ann.page, 'before, @ann')
  await ann.shows('.notifications', /before/)
  await cluster.stop()
  await ann.shows('output', /^Connecting/)
  const saying = say(ann.page, 'during the outage')
  for (const node of cluster.nodes) node.start()
  await saying
  await ann.shows('.posts', /during the outage/)
  await ann.shows('.posts', /Some messages are missing/)
  await ann.shows('.notifications', /Some notifications are missing/)
  await ann.shows('.dashboard', /Open carts\d.*Orders\d.*Visitors\d/)
  await ann.shows('.members', /Ann/)
  t.strictSame(ann.errors, [])

  await t.test('a second tab does not post as the next user, and logs out with the first', async (t) => {
    const second = await ann.page.context().newPage()
    await second.goto(url)
    await second.waitForSelector('output.live')
    await ann.page.request.post(`${url}/login`, { form: { name: 'Bo' } })
    await say(second, 'as Bo', 401)
    await second.waitForSelector('.notifications:has-text("@bo")')
    await second.waitForSelector('output.live')

    await ann.page.reload()
    await ann.page.click('text=Log out')
    await t.resolves(second.waitForSelector('button:text("Log in")'))
  })
})
