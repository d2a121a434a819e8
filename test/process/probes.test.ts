import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { test } from 'tap'
import { freePort, host } from '../support/free-port.js'
import { startProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { EventReader } from '../support/stream-clients.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

for (const workers of [0, 2])
  test(`a stopping node with ${workers} workers fails /readyz on each port, and then still serves`, async (t) => {
    const node = await startProcess(t, ['--workers', `${workers}`, '--max-streaming-connections', '10'])
    await node.answers('/readyz', 200)
    await node.workers(workers)
    t.match(
      await node.status(),
      { limits: { streaming_connections: 10 * (workers || 1) } },
      'limits count in each worker',
    )
    node.cli.process.kill('SIGTERM')
    t.match((await node.answers('/readyz', 503)).text, 'draining')
    const replies = await Promise.all([
      askAnew(node.adminPort, '/readyz'),
      askAnew(node.port, '/livez'),
      node.tryPublish(),
    ])
    t.match(replies, [{ status: 503, text: /draining/ }, { status: 200 }, { status: 200 }])
    t.match(await node.cli.ended, { code: 0 })
  })

test('a worker is not ready as soon as its member is not, and gives its reason', async (t) => {
  const proxy = await TcpProxy.open(t)
  const node = await startProcess(t, ['--workers', '1', '--max-observer-lag', '600', '--join', `${host}:${proxy.port}`])
  await node.answers('/readyz', 200)
  const foreign = await startNode(t, { cluster: 'another' })
  proxy.lay(Number(foreign.address.split(':')[1]))
  const { text } = await node.answers('/readyz', 503)
  t.match(text, 'no link with the node at')
  t.strictSame(await askAnew(node.adminPort, '/readyz'), { status: 503, text })
  t.equal((await node.tryPublish()).status, 503)
  t.equal((await askAnew(node.port, '/livez')).status, 200)
})

test('a member that hangs fails both probes, and a stopped worker does not outlive it', async (t) => {
  const node = await startProcess(t, ['--workers', '1', '--max-observer-lag', '1'])
  const [worker = 0] = await node.workers(1)
  node.cli.process.kill('SIGSTOP')
  await node.answers('/livez', 503)
  t.match(await askAnew(node.port, '/readyz'), { status: 503, text: /main process/ })
  node.cli.process.kill('SIGCONT')
  await node.answers('/readyz', 200)
  await node.answers('/livez', 200)
  process.kill(worker, 'SIGSTOP')
  node.cli.process.kill('SIGKILL')
  const isFree = (): Promise<boolean> =>
    startNode(t, { listen: `${host}:${node.port}` }).then(
      () => true,
      () => false,
    )
  // A worker that is still there would hold the pipes of this test.
  await t.resolves(
    until('the port is free', isFree).catch((error) => process.kill(worker, 'SIGKILL') && Promise.reject(error)),
  )
})

test('a worker that is not ready leaves new connections to the others', async (t) => {
  const node = await startProcess(t, ['--workers', '2'])
  const [worker = 0] = await node.workers(2)
  process.kill(worker, 'SIGTERM')
  await until('it is not ready', async () => (await node.status())?.workers?.some(({ ready }) => !ready))
  const statuses = new Set<number>()
  await until('it has ended', async () => {
    statuses.add((await node.tryPublish()).status)
    return node.cli.stderr.includes('worker_exited')
  })
  // The system resets a connection that waits at a socket when that closes.
  statuses.delete(0)
  t.strictSame([...statuses], [200])
})

test('SIGTERM drains the first worker while the second one still starts', async (t) => {
  const node = await startProcess(t, ['--workers', '2', '--drain-timeout', '1'])
  const { pid } = node.cli
  const startedWorkers = (): readonly number[] =>
    readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
      .split(' ')
      .filter((child) => child !== '' && readFileSync(`/proc/${child}/cmdline`, 'utf8').includes('--tethered'))
      .map(Number)
  process.kill(await until('both are forked', () => startedWorkers()[1]), 'SIGSTOP')
  await node.answers('/readyz', 200)
  const reader = new EventReader(node.port, '/main/bus/events?channel=a')
  await reader.events.first(1)
  const exited = once(node.cli.process, 'exit')
  node.cli.process.kill('SIGTERM')
  await reader.closed
  t.match(reader.events.items.at(-1), { type: 'end', data: /draining/ })
  t.strictSame(await exited, [0, null])
})

test('of two nodes with workers that start on one port together, one fails', async (t) => {
  const listen = `${host}:${await freePort()}`
  const start = () => startProcess(t, ['--workers', '1', '--listen', listen])
  const nodes = await Promise.all([start(), start()])
  t.match(await Promise.race(nodes.map(({ cli }) => cli.ended)), { code: 1, stderr: /is in use/ })
})
