// How many replicas new JetStream streams get, and what a node says about existing ones.
import type { StreamInfo } from '@nats-io/jetstream'
import type { NatsConnection } from '@nats-io/transport-node'
import tap, { type Test, test } from 'tap'
import {
  chooseReplicas,
  maxWarnedStreams,
  UnderReplicatedStreams,
} from '../../../src/server/cluster/jetstream/replicas.js'
import { startProcess } from '../../support/node-processes.js'
import { askAnew } from '../../support/request.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNatsCluster } from './elections.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

tap.jobs = 2

const publish = (port: number, tenant: string) => askAnew(port, `/${tenant}/bus/publish`, { channel: 'a', message: {} })

const start = async (t: Test, servers: readonly NatsServer[], options: TestOptions = {}) => {
  const node = await startNode(t, { jetstream: urlsOf(servers), ...options })
  await until('the node is ready', () => node.ready)
  return node
}

test('on a NATS cluster', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const countReplicas = async (name: string): Promise<number> => (await manager.streams.info(name)).config.num_replicas

  await t.test('a new stream gets three replicas, also if the node knows only one server', async (t) => {
    const node = await start(t, servers.slice(0, 1))
    await until('it is stored', async () => (await publish(node.http.port, 'new')).status === 200)
    t.equal(await countReplicas('carillon_new'), 3)
    t.notMatch(`${node.status().warnings}`, /replicas/)
  })

  await t.test('the option sets another number', async (t) => {
    const node = await start(t, servers, { jetstreamReplicas: 1, jetstreamPrefix: 'one' })
    await until('it is stored', async () => (await publish(node.http.port, 'main')).status === 200)
    t.equal(await countReplicas('one_main'), 1)
    t.notMatch(`${node.status().warnings}`, /replicas/)
  })

  await t.test('an existing stream keeps its replicas, and the node says what it changes and what to do', async (t) => {
    const tenants = ['edited', 'deleted']
    const node = await startProcess(t, ['--jetstream', urlsOf(servers)])
    await node.answers('/readyz', 200)
    for (const tenant of tenants) {
      await manager.streams.add({ name: `carillon_${tenant}`, subjects: [`carillon.db.${tenant}.*`], max_age: 200e9 })
      await until('it is stored', async () => (await publish(node.port, tenant)).status === 200)
    }
    const readWarnings = async (): Promise<string> => `${(await node.status())?.warnings}`
    t.equal(await countReplicas('carillon_edited'), 1)
    t.match(await readWarnings(), 'has 1 of 3 replicas: run "nats stream edit carillon_edited --replicas=3"')
    await until('the step is logged', () =>
      /carillon_edited --replicas=3.*jetstream_few_replicas/.test(node.cli.stderr),
    )
    await until('the new age is logged', () => /carillon_edited.*600.*jetstream_age_raised/.test(node.cli.stderr))

    await manager.streams.update('carillon_edited', { num_replicas: 3 })
    await manager.streams.delete('carillon_deleted')
    await until('the warnings end', async () => !/replicas/.test(await readWarnings()))
  })

  await t.test('while a server is down, no stream is created with fewer replicas', async (t) => {
    const node = await start(t, servers.slice(0, 1))
    await servers[2]?.end('SIGTERM')
    await until('the refusal names the option', async () => {
      const { status, text } = await publish(node.http.port, 'outage')
      // Newer releases of NATS place a replica on a server that is down.
      if (status === 200) return (await countReplicas('carillon_outage')) === 3
      return [text, `${node.status().warnings}`].every((each) => /no suitable peers.*--jetstream-replicas/.test(each))
    })
  })
})

test('on a single server, a new stream gets one replica, without a warning', async (t) => {
  const plain = await startNats(t)
  // With a domain, the server might be a leaf node, so only its refusal shows that it is alone.
  const [withDomain] = (await startNats(t)) as [NatsServer]
  await withDomain.end()
  withDomain.configure('jetstream {', 'jetstream { domain: edge,')
  await withDomain.start()
  for (const servers of [plain, [withDomain]]) {
    const node = await start(t, servers)
    await until('it is stored', async () => (await publish(node.http.port, 'main')).status === 200)
    t.match(await (await manage(t, servers)).streams.info('carillon_main'), { config: { num_replicas: 1 } })
    t.notMatch(`${node.status().warnings}`, /replicas/)
  }
})

test('a single server refuses a number of replicas that the option demands', async (t) => {
  const node = await start(t, await startNats(t), { jetstreamReplicas: 3 })
  t.match(await publish(node.http.port, 'main'), { status: 503, text: /replicas > 1/ })
})

test('only a server that cannot be a leaf node is taken for a single one', (t) => {
  const infos = [{ jetstream: true }, { jetstream: true, cluster: 'a' }, { jetstream: true, domain: 'a' }, {}]
  t.strictSame(
    infos.map((info) => chooseReplicas({ info } as NatsConnection, 0)),
    [1, 3, 3, 3],
  )
  t.end()
})

test('each stream is logged once, and only a few have a warning', (t) => {
  const logged: string[] = []
  const streams = new UnderReplicatedStreams(3, (warning) => logged.push(warning))
  for (let n = 0; n < 4 * maxWarnedStreams; n++)
    streams.check({ config: { name: `${n >> 1}`, num_replicas: 2 } } as StreamInfo)
  t.equal(logged.length, maxWarnedStreams)
  t.strictSame(streams.warnings, logged)
  t.end()
})
