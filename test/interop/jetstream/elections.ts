import { setTimeout as sleep } from 'node:timers/promises'
import type { JetStreamManager } from '@nats-io/jetstream'
import type { Test } from 'tap'
import { formatStreamName } from '../../../src/server/cluster/jetstream/streams.js'
import { Cli } from '../../support/cli.js'
import { seed } from '../../support/seed.js'
import { until } from '../../support/until.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

/**
 * The pause after every third kill. `verify` does not know about these kills, and fails if the cluster stays
 * unavailable for a minute.
 */
const calmMs = 20_000

/** How many refused placements show that a new cluster will not recover by itself. */
const maxRefusals = 50

/**
 * Starts three servers, and waits until they can place a stream with three replicas. About 3 % of new NATS 2.10.27
 * clusters never can, so those are restarted, as docs/integrations/jetstream.md advises.
 */
export const startNatsCluster = async (t: Test) => {
  const servers = await startNats(t, 3)
  const manager = await manage(t, servers)
  let refusals = 0
  await until('the cluster places a replicated stream', async () => {
    try {
      await manager.streams.add({ name: 'probe', num_replicas: 3 })
      return await manager.streams.delete('probe')
    } catch (error) {
      await sleep(100)
      if (!/no suitable peers/.test(`${error}`) || ++refusals % maxRefusals > 0) return false
      await Promise.all(servers.map((server) => server.end()))
      await Promise.all(servers.map((server) => server.start()))
      return false
    }
  })
  return { servers, manager }
}

/** Waits until all replicas of a stream are current, and returns the server that leads it. */
export const leaderOf = (manager: JetStreamManager, servers: readonly NatsServer[], stream: string) => {
  const ask = async (): Promise<NatsServer | undefined> => {
    const { cluster } = (await manager.streams.info(stream).catch(() => undefined)) ?? {}
    const isWhole = cluster?.replicas?.every(({ current }) => current)
    return isWhole ? servers.find(({ place }) => place.name === cluster?.leader) : undefined
  }
  return until(`${stream} has a leader`, ask)
}

/**
 * Runs `carillon verify` on three servers. Meanwhile it kills the leaders of the messages and of the leases in turn.
 */
export const verifyUnderElections = async (t: Test, seconds: number, flags: readonly string[] = []): Promise<void> => {
  const { servers, manager } = await startNatsCluster(t)
  const cli = new Cli([
    'verify',
    '--jetstream',
    urlsOf(servers),
    '--duration',
    `${seconds}`,
    '--seed',
    `${seed}`,
    ...flags,
  ])
  t.teardown(() => cli.process.kill('SIGTERM'))
  const streams = ['main', 'main\u0001'].map((tenant) => formatStreamName('carillon-verify', tenant))
  await leaderOf(manager, servers, streams[1] ?? '')
  let kills = 0
  for (const endMs = performance.now() + (seconds - 5) * 1000; performance.now() < endMs; kills++) {
    await sleep(kills > 0 && kills % 3 === 0 ? calmMs : 3000)
    const leader = await leaderOf(manager, servers, streams[kills % 2] ?? '')
    await leader.end('SIGKILL')
    await sleep(10_000)
    await leader.start()
    for (const stream of streams) await leaderOf(manager, servers, stream)
  }
  const { code, stdout, stderr } = await cli.ended
  t.comment(`${kills} leaders were killed\n${stdout}`)
  t.equal(code, 0, stderr.trim().split('\n').at(-1) ?? '')
  t.match(stdout, /[1-9]\d* with a pattern/)
  t.match(stdout, /Presence: [1-9][\d,]* member lists/)
}
