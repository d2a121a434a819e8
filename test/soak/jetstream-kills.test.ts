// Load on JetStream while nodes and NATS servers are killed.
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { test } from 'tap'
import { signToken } from '../../src/index.js'
import { leaderOf, startNatsCluster, verifyUnderElections } from '../interop/jetstream/elections.js'
import { urlsOf } from '../interop/jetstream/nats.js'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { clientOf, jwtSecret } from '../support/occupancy.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'
import { chooseMinutes } from './form.js'

const minutes = chooseMinutes(1)

tap.jobs = 2

/** Each round publishes this many ordinary messages, and five last values. */
const eventsPerRound = 45

test('verify finds nothing wrong while nodes and NATS leaders are killed', (t) =>
  verifyUnderElections(t, 60 * minutes, ['--faults', 'kill,pause']))

test('no confirmed message, last value or ban is lost', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const flags = ['--jetstream', urlsOf(servers), '--jetstream-replicas', '3', '--auth', 'jwt', '--publish-rate', '0']
  const rules = ['--retention-seconds', '120', '--channel-retention', 'value:*=newest:1d']
  const nodes: TestProcess[] = []
  for (const name of ['a', 'b', 'c']) {
    const port = await freePort()
    const own = ['--name', name, '--listen', `${host}:${port}`]
    nodes.push(
      new TestProcess({ name, port, args: [...own, ...flags, ...rules], env: { CARILLON_JWT_SECRET: jwtSecret } }),
    )
  }
  t.teardown(() => Promise.all(nodes.map((node) => node.kill())))
  const start = async (node: TestProcess): Promise<void> => {
    node.start()
    await until(`${node.name} is ready`, async () => (await askAnew(node.port, '/readyz')).status === 200)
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
      const events = Array.from({ length: eventsPerRound }, (_, i) => ({ n: n * eventsPerRound + i }))
      await Promise.all([
        ...events.map((event) => publisher.publish('events', event)),
        ...channels.map((channel) => publisher.publish(channel, { n })),
      ])
      for (const channel of channels) confirmed.set(channel, n)
    }
  }
  const ban = async (): Promise<void> => {
    for (; isRunning; await sleep(2000)) {
      await moderator.revoke(`user ${bans}`, { ban: 'forever', timeoutMs: 120_000 })
      bans++
    }
  }
  /** Repeats a publish until the node decides. A starting node must refuse the first one that it authenticates. */
  const checkBan = async ({ name, port }: TestProcess, user: number): Promise<void> => {
    const token = await signToken({ sub: `user ${user}`, publish: '*' }, jwtSecret)
    const ask = async () => {
      const { status } = await askAnew(port, '/main/bus/publish', { channel: 'a', message: {} }, token)
      return status !== 0 && status !== 503 && status
    }
    const status = await until(`${name} decides`, ask)
    if (status !== 401) faults.push(`${name} has responded to banned user ${user} with ${status}`)
  }
  const restart = (node: TestProcess) =>
    Promise.all([start(node), bans > 0 && checkBan(node, 0), bans > 0 && checkBan(node, bans - 1)])
  const load = Promise.all([publish(), ban()])
  let kills = 0
  for (const endMs = performance.now() + minutes * 60_000; performance.now() < endMs; kills++) {
    await sleep(3000)
    const [node, server] = [nodes[kills % 3] as TestProcess, servers[Math.floor(kills / 2) % 3]]
    await Promise.all([node.kill(), kills % 2 && server?.end()])
    await sleep(5000)
    await Promise.all([restart(node), kills % 2 && server?.start()])
    const listStreams = () =>
      manager.streams
        .names()
        .next()
        .catch(() => undefined)
    for (const name of await until('NATS lists its streams', listStreams)) await leaderOf(manager, servers, name)
  }
  isRunning = false
  await load
  const wrongIn = (values: Map<string, unknown>) => [...confirmed].filter(([name, n]) => values.get(name) !== n)
  const hasAll = (): boolean => received >= rounds * eventsPerRound && wrongIn(shown).length === 0
  // The assertions below say what is missing.
  await until('all messages have arrived', hasAll).catch(() => {})
  t.equal(received, rounds * eventsPerRound, 'the subscriber has each event once')
  t.strictSame(wrongIn(shown), [], 'the subscriber has the last values')

  await Promise.all([...nodes.map((node) => node.kill()), ...servers.map((server) => server.end())])
  await Promise.all([...nodes.map(restart), ...servers.map((server) => server.start())])

  const messageCount = rounds * (eventsPerRound + 5)
  t.comment(`${kills} nodes and ${kills >> 1} servers were killed, during ${messageCount} messages and ${bans} bans`)
  t.ok(rounds > kills && bans > kills / 2, 'the load has kept running')
  const { messages } = await open().history({ patterns: 'value:*' }, { from: 'last', connectTimeoutMs: 120_000 })
  const stored = new Map(messages.map(({ channel, message }) => [channel, message['n']]))
  t.strictSame(wrongIn(stored), [], 'the last values survive a kill of all nodes and servers')
  for (let user = 0; user < bans; user++) await checkBan(nodes[user % 3] as TestProcess, user)
  t.strictSame(faults, [], 'no gap, no disorder, and no ban that does not hold')
})
