// Load on JetStream while nodes and NATS servers are killed. `CARILLON_SOAK_MINUTES=60` runs the long form, which must
// pass before the backend loses the label "experimental".
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { test } from 'tap'
import { signToken } from '../../src/index.js'
import { leaderOf, startNatsCluster, verifyUnderElections } from '../interop/jetstream/elections.js'
import { urlsOf } from '../interop/jetstream/nats.js'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { clientOf, jwtSecret } from '../support/occupancy.js'
import { askAnew } from '../support/started-node.js'
import { until } from '../support/until.js'

const minutes = Number(process.env['CARILLON_SOAK_MINUTES'] ?? 2)
tap.setTimeout((minutes + 10) * 60_000)
tap.jobs = 2

test('verify finds nothing wrong', (t) => verifyUnderElections(t, 60 * minutes, ['--faults', 'kill,pause']))

test('no confirmed message, last value or ban is lost', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const flags = ['--jetstream', urlsOf(servers), '--jetstream-replicas', '3', '--auth', 'jwt', '--publish-rate', '0']
  const rules = ['--retention-seconds', '120', '--channel-retention', 'value:*=newest:1d']
  const nodes: TestProcess[] = []
  for (const name of ['a', 'b', 'c']) {
    const port = await freePort()
    const own = ['--name', name, '--listen', `${host}:${port}`]
    nodes.push(new TestProcess(name, port, 0, [...own, ...flags, ...rules], { CARILLON_JWT_SECRET: jwtSecret }))
  }
  t.teardown(() => Promise.all(nodes.map((node) => node.kill())))
  const start = async (node: TestProcess): Promise<void> => {
    node.start()
    await until(`${node.name} is ready`, async () => (await askAnew(node.port, '/readyz')).status === 200, 120_000)
  }
  await Promise.all(nodes.map(start))
  const claims = { sub: 'backend', publish: '*', subscribe: '*', patterns: true, revoke: true }
  const urls = nodes.map(({ url }) => url)
  const open = () => clientOf(t, urls, claims, { publishTimeoutMs: 120_000 })

  const [confirmed, shown] = [new Map<string, unknown>(), new Map<string, unknown>()]
  const faults: string[] = []
  let [rounds, received, bans, isRunning] = [0, 0, 0, true]
  await open().subscribe({ channels: 'events', patterns: 'value:*' }, (event) => {
    if (event.type === 'gap') faults.push(`a gap: ${event.reason}`)
    else if (event.channel !== 'events') shown.set(event.channel, event.message['n'])
    else if (event.message['n'] !== received++) faults.push(`event ${event.message['n']} is out of order`)
  }).ready
  const [publisher, moderator] = [open(), open()]
  const publish = async (): Promise<void> => {
    for (; isRunning; await sleep(20)) {
      const n = rounds++
      // One value of each round is seldom replaced, so it outlives its message in the stream.
      const channels = [`value:rare:${n % 20_000}`, ...[0, 1, 2, 3].map((i) => `value:${(4 * n + i) % 50}`)]
      await Promise.all(['events', ...channels].map((channel) => publisher.publish(channel, { n })))
      for (const channel of channels) confirmed.set(channel, n)
    }
  }
  const ban = async (): Promise<void> => {
    for (; isRunning; await sleep(2000))
      await moderator.revoke(`user ${bans++}`, { ban: 'forever', timeoutMs: 120_000 })
  }
  const load = Promise.all([publish(), ban()])
  let kills = 0
  for (const endMs = performance.now() + minutes * 60_000; performance.now() < endMs; kills++) {
    await sleep(3000)
    const [node, server] = [nodes[kills % 3] as TestProcess, servers[Math.floor(kills / 2) % 3]]
    await Promise.all([node.kill(), kills % 2 && server?.end()])
    await sleep(5000)
    await Promise.all([start(node), kills % 2 && server?.start()])
    const listStreams = () =>
      manager.streams
        .names()
        .next()
        .catch(() => undefined)
    for (const name of await until('NATS lists its streams', listStreams, 60_000))
      await leaderOf(manager, servers, name)
  }
  isRunning = false
  await load
  await until('all events have arrived', () => received >= rounds, 120_000)
  await Promise.all(nodes.map((node) => node.kill()))
  await Promise.all(nodes.map(start))

  t.comment(`${kills} nodes and ${kills >> 1} servers were killed, during ${6 * rounds} messages and ${bans} bans`)
  t.strictSame(faults, [])
  const { messages } = await open().history({ patterns: 'value:*' }, { from: 'last' })
  for (const values of [shown, new Map(messages.map(({ channel, message }) => [channel, message['n']]))])
    t.strictSame(
      [...confirmed].filter(([channel, n]) => values.get(channel) !== n),
      [],
    )
  const admitted: number[] = []
  for (let i = 0; i < bans; i++) {
    const token = await signToken({ sub: `user ${i}`, publish: '*' }, jwtSecret)
    const { status } = await askAnew(nodes[i % 3]?.port ?? 0, '/main/bus/publish', { channel: 'a', message: {} }, token)
    if (status !== 401) admitted.push(i)
  }
  t.strictSame(admitted, [])
})
