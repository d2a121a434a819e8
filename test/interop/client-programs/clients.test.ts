import { rmSync } from 'node:fs'
import { type Test, test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { ask, expectStatus, hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'
import { startApache } from './apache.js'
import { ClientProcess } from './client-process.js'
import { build, requireProgram } from './installed.js'
import { programs, table } from './programs.js'

/** A documented configuration without its third node: there are two here. */
const withTwoNodes = (name: string): string => readText('docs/deploy', name).replace(/^.*:7402.*\n/gm, '')

/** Returns the URL for the clients: of the first node, or of a proxy before all nodes. */
type Route = (t: Test, nodes: readonly string[]) => Promise<string> | string

const routes: { readonly [name: string]: Route } = {
  directly: (_, [first = '']) => first,
  nginx: (t, nodes) => Site.bare(t).nginx(nodes, nodes[0] ?? '', withTwoNodes('nginx.conf')),
  haproxy: (t, nodes) => Site.bare(t).haproxy(nodes, nodes[0] ?? '', withTwoNodes('haproxy.cfg')),
  apache: (t, nodes) => startApache(Site.bare(t), nodes),
}

/** CARILLON_CLIENTS is a regular expression: only these programs are tested. */
const wanted = programs.filter(({ name }) => new RegExp(process.env['CARILLON_CLIENTS'] ?? '').test(name))

const startAll = (t: Test, url: string, route: string, folder: string): readonly ClientProcess[] => {
  const clients = wanted.flatMap((program) =>
    program.can.map((action) => {
      const channel = action === 'publish' ? `${route}-${program.name.replace(/\W+/g, '-')}` : route
      return new ClientProcess(program, action, `${url}/main/bus`, channel, folder)
    }),
  )
  t.teardown(() => Promise.all(clients.map((client) => client.end())))
  return clients
}

/** The numbers of all messages of a channel. */
const published = async (node: string, channel: string): Promise<readonly number[]> => {
  const reply = await expectStatus(
    ask(node, 'POST', '/main/bus/poll', { channels: [channel], cursor: 'earliest', timeout: 0 }),
  )
  const { messages } = JSON.parse(reply.text) as { messages: readonly { message: { n: number } }[] }
  return messages.map(({ message }) => message.n)
}

test('the documentation lists the tested client libraries', (t) => {
  t.ok(readText('docs/reference/platforms.md').includes(table()), table())
  t.end()
})

test('third-party clients receive and publish each message once while a node restarts', async (t) => {
  wanted.forEach(requireProgram)
  const folder = build()
  t.teardown(() => rmSync(folder, { recursive: true, force: true }))
  const cluster = await ProcessCluster.launch(3, ['--heartbeat-interval', '1'])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  const [first, second = first] = cluster.nodes
  if (!first || !second) throw new Error('there are no nodes')

  for (const [route, open] of Object.entries(routes)) {
    await t.test(route, async (t) => {
      const clients = startAll(t, await open(t, cluster.urls), route, folder)
      const expected: number[] = []
      const publish = async (): Promise<void> => {
        const n = expected.push(expected.length + 1)
        for (const client of clients) if (client.action === 'publish') client.publish(n)
        const reply = await ask(second.url, 'POST', '/main/bus/publish', { channel: route, message: { n } })
        t.equal(reply.status, 200, reply.text)
      }
      /** Stops waiting for slow clients after a while. The comparison below names them. */
      const arrived = async (): Promise<void> => {
        const isDone = (): boolean => clients.every(({ seen }) => seen.length >= expected.length)
        await until('all have all messages', isDone).catch(() => {})
      }
      await publish()
      await arrived()
      await first.stop()
      await publish()
      first.start()
      await cluster.joined()
      await publish()
      await arrived()
      for (const { action, channel, program, seen, errors } of clients) {
        const numbers = action === 'publish' ? await published(second.url, channel) : seen
        t.strictSame(numbers, expected, `${program.name}: ${action}`, { errors })
      }
    })
  }
})
