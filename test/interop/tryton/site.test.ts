import { type Test, test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { expectStatus, hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { authorization, login, logout } from './login.js'
import { PythonScript } from './python-script.js'
import { classPath, database, Site } from './site.js'
import { WebClient } from './web.js'

const token = 'the token of the tests'.replaceAll(' ', '-')
const admin = 1

interface Stage {
  readonly site: Site
  readonly cluster: ProcessCluster
  readonly trytond: { readonly url: string; readonly file: string }
}

/** An installed trytond with three nodes. */
const server = async (t: Test): Promise<Stage> => {
  const site = await Site.found(t)
  const trytond = await site.trytond('trytond', {})
  const flags = ['--auth', `trytond=${trytond.url}`, '--tryton-listen', `${site.databaseUrl}/${database}`]
  const cluster = await ProcessCluster.launch(3, [
    ...flags,
    '--api-key-file',
    site.write('api-keys', `${token} publish=* subscribe=*`),
  ])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return { site, cluster, trytond }
}

const subscribers = async (cluster: ProcessCluster): Promise<number> => {
  const all = await Promise.all(cluster.nodes.map((node) => node.status()))
  return all.reduce((sum, status) => sum + (status?.gauges['subscribers'] ?? 0), 0)
}

const desktop = async (t: Test, site: Site, url: string): Promise<PythonScript> => {
  const home = { HOME: site.folder, XDG_CONFIG_HOME: site.folder }
  const client = new PythonScript('desktop.py', [`${url}/${database}`, await login(url)], home)
  t.teardown(() => client.kill())
  return client
}

const titlesOf = (shown: readonly unknown[]): readonly string[] =>
  (shown as readonly { readonly title: string }[]).map(({ title }) => title)

const series = (word: string, count: number): readonly string[] =>
  Array.from({ length: count }, (_, i) => `${word} ${i}`)

/**
 * Waits until the client shows the last message of a series. Returns all that it showed. New clients also get
 * messages that are a few minutes old.
 */
const shownOf = async (client: PythonScript, titles: readonly string[]): Promise<readonly string[]> => {
  const shown = (): readonly string[] => titlesOf(client.lines).filter((title) => titles.includes(title))
  await until(`the client shows ${titles.at(-1)}`, () => shown().includes(titles.at(-1) ?? ''))
  return shown()
}

test('Carillon delivers the notifications of a real trytond', async (t) => {
  const { site, cluster, trytond } = await server(t)
  const nginx = await site.nginx(cluster.urls, trytond.url)

  await t.test(
    'both clients receive each committed notification once and in order, while a node is killed',
    async (t) => {
      const gtk = await desktop(t, site, nginx)
      const web = await WebClient.open(nginx)
      t.teardown(() => web.close())
      await web.login()
      await until('both wait', async () => (await subscribers(cluster)) === 2)
      const notifier = new PythonScript('notifier.py', [trytond.file, database])
      t.teardown(() => notifier.kill())
      const total = 100
      const expected = [...series('notification', total), 'the last', 'of one transaction']
      for (const [n, title] of expected.slice(0, total).entries()) {
        notifier.tell({ titles: [title], body: 'from trytond', user: admin })
        if (n % 5 === 0) notifier.tell({ titles: [`rolled back ${n}`], user: admin, rollback: true })
        if (n !== total / 2) continue
        await gtk.says(n / 2)
        await cluster.nodes[0]?.kill()
      }
      await gtk.says(total)
      await web.shows(`notification ${total - 1}`)
      notifier.tell({ titles: ['the last', 'of one transaction'], body: 'and that is all', user: admin })
      await gtk.says(total + 2)
      await web.shows('of one transaction')
      t.strictSame(titlesOf(gtk.lines), expected, 'the desktop client')
      t.strictSame(titlesOf(await web.shown()), expected, 'the web client')
      t.equal(await notifier.end(), 0)
      t.comment(`a picture of the web client: ${await web.photograph('tryton-web-client')}`)
      t.notMatch(gtk.stderr, /Traceback/)
      cluster.nodes[0]?.start()
      await cluster.joined()
    },
  )

  await t.test(
    'the bus class publishes notifications of any size after a commit, and none after a rollback',
    async (t) => {
      const bus = {
        class: 'carillon_bus.CarillonBus',
        carillon_servers: cluster.urls.join(','),
        carillon_token_file: site.write('class-token', token),
        allow_subscribe: true,
      }
      const other = await site.trytond('trytond-class', bus)
      const gtk = await desktop(t, site, nginx)
      const unrouted = await desktop(t, site, other.url)
      await until('both wait', async () => (await subscribers(cluster)) >= 2)
      const notifier = new PythonScript('notifier.py', [other.file, database], { PYTHONPATH: classPath })
      t.teardown(() => notifier.kill())
      const body = 'x'.repeat(20_000)
      const titles = series('large', 20)
      notifier.tell({ titles: titles.slice(0, 3), body, user: admin })
      notifier.tell({ titles: ['rolled back'], body, user: admin, rollback: true })
      notifier.tell({ titles: titles.slice(3), body, user: admin })
      t.equal(await notifier.end(), 0)
      t.strictSame(await shownOf(gtk, titles), titles, 'routed to the nodes')
      t.strictSame(await shownOf(unrouted, titles), titles, 'by way of trytond')
      t.notOk(titlesOf([...gtk.lines, ...unrouted.lines]).includes('rolled back'))
    },
  )

  await t.test('HAProxy routes and fails over like nginx', async (t) => {
    const url = await site.haproxy(cluster.urls, trytond.url)
    const gtk = await desktop(t, site, url)
    await until('it waits', async () => (await subscribers(cluster)) >= 1)
    const notifier = new PythonScript('notifier.py', [trytond.file, database])
    t.teardown(() => notifier.kill())
    const titles = series('by HAProxy', 20)
    for (const title of titles.slice(0, 10)) notifier.tell({ titles: [title], user: admin })
    await shownOf(gtk, titles.slice(0, 10))
    await cluster.nodes[1]?.kill()
    for (const title of titles.slice(10)) notifier.tell({ titles: [title], user: admin })
    t.strictSame(await shownOf(gtk, titles), titles)
    t.match(await (await expectStatus(fetch(`${url}/`))).text(), /<title>Tryton/, 'the rest is trytond’s')
    cluster.nodes[1]?.start()
    await cluster.joined()
  })

  await t.test('without a proxy, trytond sends the desktop client to a node: url_host', async (t) => {
    const other = await site.trytond('trytond-url-host', { allow_subscribe: true, url_host: `${cluster.urls[2]}/` })
    const gtk = await desktop(t, site, other.url)
    await until('it waits', async () => (await cluster.nodes[2]?.status())?.gauges['subscribers'] === 1)
    const notifier = new PythonScript('notifier.py', [trytond.file, database])
    t.teardown(() => notifier.kill())
    const titles = series('sent on', 10)
    for (const title of titles) notifier.tell({ titles: [title], user: admin })
    t.strictSame(await shownOf(gtk, titles), titles)
  })

  await t.test('every node refuses an invalid session, and one that has logged out', async (t) => {
    const session = await login(nginx)
    const ask = (header: string): Promise<Response> => {
      const headers = { 'Content-Type': 'application/json', Authorization: header }
      return fetch(`${nginx}/${database}/bus`, { method: 'POST', headers, body: '{"channels":[]}' })
    }
    for (let i = 0; i < 3; i++) {
      const reply = await ask(authorization(session.replace(/.$/, 'x')))
      t.match({ status: reply.status, body: await reply.text() }, { status: 401, body: '' })
    }
    const gone = await login(nginx)
    await logout(nginx, gone)
    t.equal((await ask(authorization(gone))).status, 401)
  })
})
