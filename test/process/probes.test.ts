import { once } from 'node:events'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { noticeMs } from '../../src/server/node/drain.js'
import { freePort, host } from '../support/free-port.js'
import { startProcess } from '../support/node-processes.js'
import { EventReader } from '../support/push-clients.js'
import { askAnew, type Reply } from '../support/request.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

/**
 * Stops a new node, and sends requests to it once its `/readyz` fails. Returns undefined if the requests took longer
 * than the node promises to serve.
 */
const askWhileStopping = async (t: Test, workers: number): Promise<readonly Reply[] | undefined> => {
  const node = await startProcess(t, ['--workers', `${workers}`, '--max-streaming-connections', '10'])
  await node.answers('/readyz', 200)
  await node.workers(workers)
  t.match(
    await node.status(),
    { limits: { streaming_connections: 10 * (workers || 1) } },
    'limits count in each worker',
  )
  const endMs = performance.now() + noticeMs
  node.cli.process.kill('SIGTERM')
  const first = await until('/readyz fails', async () => {
    const reply = await askAnew(node.port, '/readyz')
    return reply.status !== 200 && reply
  })
  const others = await Promise.all([
    askAnew(node.adminPort, '/readyz'),
    askAnew(node.port, '/livez'),
    node.tryPublish(),
  ])
  const isInTime = performance.now() < endMs
  t.match(await node.cli.ended, { code: 0 })
  if (!isInTime) t.comment('too late:', first, others)
  return isInTime ? [first, ...others] : undefined
}

for (const workers of [0, 2])
  test(`a stopping node with ${workers} workers fails /readyz on each port, and then still serves`, async (t) => {
    // A stall of the machine can make one attempt late.
    const replies = (await askWhileStopping(t, workers)) ?? (await askWhileStopping(t, workers))
    const draining = { status: 503, text: /draining/ }
    t.match(replies, [draining, draining, { status: 200 }, { status: 200 }])
  })

test('a worker is not ready as soon as its member is not, and gives its reason', async (t) => {
  const proxy = await TcpProxy.open(t)
  const alone = ['--quorum', '1', '--join', `${host}:${proxy.port}`]
  const node = await startProcess(t, ['--workers', '1', '--max-observer-lag', '600', ...alone])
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

/**
 * Returns the statuses of publishes while one of two workers stops, or undefined if it exited before it was seen to
 * stop.
 */
const publishWhileWorkerStops = async (t: Test): Promise<readonly number[] | undefined> => {
  const node = await startProcess(t, ['--workers', '2'])
  const [worker = 0] = await node.workers(2)
  const hasExited = (): boolean => node.cli.stderr.includes('worker_exited')
  process.kill(worker, 'SIGTERM')
  await until('it is not ready', async () => hasExited() || (await node.status())?.workers?.some(({ ready }) => !ready))
  if (hasExited()) return undefined
  const statuses = new Set<number>()
  await until('it has ended', async () => {
    statuses.add((await node.tryPublish()).status)
    return hasExited()
  })
  // The system resets a connection that waits at a socket when that closes.
  statuses.delete(0)
  return [...statuses]
}

test('a worker that is not ready leaves new connections to the others', async (t) => {
  // A stall of the machine can make one attempt late.
  t.strictSame((await publishWhileWorkerStops(t)) ?? (await publishWhileWorkerStops(t)), [200])
})

test('SIGTERM drains the first worker while the second one still starts', async (t) => {
  const hook = "if (require('node:cluster').worker?.id === 2) process.kill(process.pid, 'SIGSTOP')"
  const env = { NODE_OPTIONS: `--require "${join(t.testdir({ 'hook.cjs': hook }), 'hook.cjs')}"` }
  const node = await startProcess(t, ['--workers', '2', '--drain-timeout', '1'], env)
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
