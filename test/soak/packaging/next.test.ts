// Builds the guides' app for Next.js with both of its bundlers, and opens its page in a browser. One build runs beside
// a separate node, and the other in the custom server.
import { execFile, spawn } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { transformSync } from 'esbuild'
import { type Test, test } from 'tap'
import { launch, View } from '../../interop/browser/view.js'
import { requireFile } from '../../interop/debian.js'
import { blockWith, readExample } from '../../interop/docs/markdown.js'
import { emptyFolder } from '../../interop/packaging/installed.js'
import { freePort } from '../../support/free-port.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { fromRoot } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'

const guide = (text: string): string => blockWith('docs/guides/serverless.md', text)

const page = `
  import { Notifications } from './notifications.js'
  export default () => <><h1>Inbox</h1><Notifications userId="ann" /></>`

const withoutTypes = (code: string): string => transformSync(code, { loader: 'tsx', jsx: 'preserve' }).code

/** Stands for the application's login. A request is from Ann, unless its header `x-user` says otherwise. */
const session = `
  import { headers } from 'next/headers'
  export async function currentUser() {
    const id = (await headers()).get('x-user') ?? 'ann'
    return id === 'nobody' ? undefined : { id, isEditor: id === 'editor' }
  }`

/** A route may also start a node of its own, although the recipe has no need for that. */
const nodeRoute = `
  import { createNode } from 'carillon'
  export async function POST() {
    const node = await createNode({ listen: '127.0.0.1:0' })
    await node.publish('a', {})
    return Response.json(await Promise.all(['/carillon.js', '/metrics'].map(async (path) => (await fetch(node.url + path)).status)))
  }`

/** Makes a project with real folders in `node_modules`, because Turbopack follows no link out of a project. */
const createProject = (t: Test, port: number): string => {
  const folder = emptyFolder(t)
  const packages = fromRoot('test/interop/client-programs/node_modules')
  requireFile(join(packages, 'next'), 'next')
  const copy = (from: string, to: string): void => {
    mkdirSync(dirname(join(folder, to)), { recursive: true })
    cpSync(from, join(folder, to), { recursive: true, dereference: true })
  }
  const copyDependencies = (modules: string, manifestPath: string): void => {
    const { dependencies, optionalDependencies } = JSON.parse(readFileSync(manifestPath, 'utf8'))
    for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) copyPackage(modules, name)
  }
  const copyPackage = (modules: string, name: string): void => {
    if (!existsSync(join(modules, name)) || existsSync(join(folder, 'node_modules', name))) return
    copy(join(modules, name), `node_modules/${name}`)
    copyDependencies(modules, join(modules, name, 'package.json'))
  }
  for (const name of ['next', 'react', 'react-dom']) copyPackage(packages, name)
  copyDependencies(fromRoot('node_modules'), fromRoot('package.json'))
  for (const path of ['package.json', 'dist/src', 'dist/client', 'dist/page'])
    copy(fromRoot(path), `node_modules/carillon/${path}`)
  const files = {
    'package.json': '{"type":"module"}',
    'jsconfig.json': '{"compilerOptions":{"paths":{"@/*":["./*"]}}}',
    'session.js': session,
    'server.js': readExample('frameworks/next-server.js').replace('3000', `${port}`),
    'app/layout.js': withoutTypes(guide('function Layout')),
    'app/page.js': page,
    'app/realtime.js': withoutTypes(guide('<CarillonProvider')),
    'app/notifications.js': withoutTypes(blockWith('docs/guides/react.md', 'useLiveData')),
    'app/api/notify/route.js': guide('bus.publish'),
    'app/api/token/route.js': guide('createTokenRoute'),
    'app/node/route.js': nodeRoute,
  }
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
  return folder
}

test('the recipe for Next.js builds, and its page gets messages', async (t) => {
  const port = await freePort()
  const [cwd, url] = [createProject(t, port), `http://127.0.0.1:${port}`]
  const node = await startNode(t, { auth: 'jwt', jwtSecret, apiKey, trackUsers: true, corsOrigin: [url] })
  const browser = await launch(t)
  const next = 'node_modules/next/dist/bin/next'
  const variants = [
    ['--turbopack', node.url, [next, 'start', '--hostname', '127.0.0.1', '--port', `${port}`]],
    ['--webpack', `${url}/push`, ['server.js']],
  ] as const
  for (const [bundler, nodeUrl, start] of variants) {
    const settings = { NODE_ENV: 'production', NEXT_TELEMETRY_DISABLED: '1', NEXT_PUBLIC_CARILLON_SERVERS: nodeUrl }
    const env = { PATH: process.env['PATH'], ...secrets, ...settings }
    await promisify(execFile)(process.execPath, [next, 'build', bundler], { cwd, env })
    const server = spawn(process.execPath, start, { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] })
    t.teardown(() => server.kill('SIGKILL'))
    await until('the server', async () => (await fetch(url).catch(() => undefined))?.ok === true)
    t.match(await (await fetch(url)).text(), 'Inbox', `${bundler}: the page is rendered on the server`)
    const view = await View.open(browser, 'about:blank')
    const titles = ['earlier']
    await view.page.route('**/api/notifications', (route) => route.fulfill({ json: titles }))
    await view.page.goto(url)
    await view.shows('li', /earlier/)
    const token = await fetch(`${url}/api/token`, { method: 'POST', headers: { 'x-user': 'nobody' } })
    t.equal(token.status, 401, 'a token needs a login')
    const body = JSON.stringify({ to: 'ann', text: bundler })
    const notify = (user: string) => fetch(`${url}/api/notify`, { method: 'POST', headers: { 'x-user': user }, body })
    for (const user of ['nobody', 'ann']) t.equal((await notify(user)).status, 403, `${user} may not publish`)
    await until('Ann is online', async () => (await (await notify('editor')).text()) === '{"status":"online"}')
    titles.push(bundler)
    await notify('editor')
    await view.shows('li', new RegExp(bundler))
    t.strictSame(view.errors, [])
    t.strictSame(
      await (await fetch(`${url}/node`, { method: 'POST' })).json(),
      [200, 200],
      `${bundler}: a route runs a node`,
    )
    await view.page.route('**/api/token', (route) => route.continue({ headers: { 'x-user': 'nobody' } }))
    await view.page.goto(url, { waitUntil: 'commit' })
    await t.resolves(view.page.waitForURL('**/login'), `${bundler}: a user without a token is sent to the login page`)
    view.close()
    server.kill('SIGKILL')
    await new Promise((resolve) => server.once('exit', resolve))
  }
})
