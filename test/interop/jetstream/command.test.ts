import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { patientStatus, run } from '../../support/cli.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { ask, expectStatus } from '../../support/request.js'
import { startNats } from './nats.js'

test('the command line runs and uses a cluster on JetStream', async (t) => {
  const [server] = await startNats(t)
  const cluster = await ClusterCommand.start(t, 3, undefined, ['--jetstream', server?.url ?? ''])
  const servers = cluster.urls.join(',')
  t.match(cluster.cli.stdout, /^ready: node-1, node-2, node-3$/m, 'its nodes have found each other')

  await t.test('a message published at one node is received at another', async (t) => {
    const published = await run(['publish', 'a', '{"n":1}', '--server', cluster.urls[0] ?? ''])
    t.match(published, { code: 0, stdout: /\S/ })
    const read = await run(['subscribe', 'a', '--from', 'earliest', '--count', '1', '--server', cluster.urls[2] ?? ''])
    t.match(read, { code: 0, stdout: /"n":1/ })
  })

  await t.test('the client library spreads over the nodes and continues at the next one', async (t) => {
    const bus = connect({ servers: [cluster.urls[0] ?? ''], tenant: 'main' })
    t.teardown(() => bus.close())
    const got: unknown[] = []
    const { id: first } = await bus.publish('b', { n: 0 })
    for (let n = 1; n < 20; n++) await bus.publish('b', { n })
    for await (const event of bus.subscribe(['b'], { from: first })) {
      if (event.type === 'message') got.push(event.message['n'])
      if (got.length === 19) break
    }
    t.strictSame(
      got,
      Array.from({ length: 19 }, (_, i) => i + 1),
    )
  })

  await t.test('the status names the log and its position', async (t) => {
    const status = await run([...patientStatus, '--server', cluster.urls[0] ?? ''])
    t.match(status.stdout, /^node-1 at \S+ is ready/)
    t.match(status.stdout, /^main +carillon_main +following/m)
    const { log } = JSON.parse((await expectStatus(ask(cluster.urls[0] ?? '', 'GET', '/cluster'))).text)
    t.match(log, { kind: 'jetstream', state: 'connected', streams: [{ tenant: 'main', lag: 0, replicas: 1 }] })
  })

  await t.test('verify refuses network faults on JetStream', async (t) => {
    const refused = await run(['verify', '--jetstream', server?.url ?? '', '--faults', 'all'])
    t.match(refused, { code: 2, stderr: /--jetstream cannot be used with/ })
  })

  await t.test('bench and verify find nothing wrong', async (t) => {
    const bench = await run([
      'bench',
      'fan-out',
      '--server',
      servers,
      '--subscribers',
      '20',
      '--rate',
      '50',
      '--warmup',
      '0',
      '--duration',
      '1',
      '--json',
    ])
    t.match(bench, { code: 0 }, bench.stderr)
    const verify = await run(['verify', '--server', servers, '--duration', '2', '--seed', '1'])
    t.match(verify, { code: 0 }, verify.stderr + verify.stdout)
  })
})
