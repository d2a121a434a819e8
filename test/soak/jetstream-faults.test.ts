// The checker of `carillon verify` on JetStream, while nodes and NATS servers are killed, paused and restarted.
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { SupervisedProcess } from '../../src/server/runtime/supervised-process.js'
import { formatVerdict, planOwnNodes } from '../../src/tools/cli/verify.js'
import { ConnectedPeriods } from '../../src/tools/verify/checker/connected-periods.js'
import { verify } from '../../src/tools/verify/run.js'
import { leaderOf, startNatsCluster } from '../interop/jetstream/elections.js'
import { type NatsServer, urlsOf } from '../interop/jetstream/nats.js'
import { carillon } from '../support/paths.js'
import { seed } from '../support/seed.js'
import { until } from '../support/until.js'
import { chooseMinutes } from './form.js'

const durationMs = chooseMinutes(2) * 60_000
/** `verify` does not know about the faults of NATS, and fails if the cluster stays unavailable for a minute. */
const calmMs = 10_000
const downMs = 6000

const restart = (signal: Parameters<NatsServer['end']>[0]) => async (server: NatsServer) => {
  await server.end(signal)
  await sleep(downMs)
  await server.start()
}

const serverFaults = Object.entries({
  kill: restart('SIGKILL'),
  SIGTERM: restart('SIGTERM'),
  hang: async (server: NatsServer) => {
    await server.pause()
    await sleep(2 * downMs)
    server.signal('SIGCONT')
  },
  'lame duck mode': restart('SIGUSR2'),
})

test('kills, hangs and planned restarts cause no loss, repeat, gap or false departure', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const counts: { [fault: string]: number } = {}
  const count = (fault: string): void => void Object.assign(counts, { [fault]: (counts[fault] ?? 0) + 1 })
  // `verify` has no planned restarts, so every other kill of a node becomes one.
  const { kill } = SupervisedProcess.prototype
  let kills = 0
  SupervisedProcess.prototype.kill = function (given) {
    const signal = given ?? (kills++ % 2 ? 'SIGTERM' : 'SIGKILL')
    if (!given) count(`node ${signal}`)
    return kill.call(this, signal)
  }
  // The checker excuses departures around a paused node, which may split a mesh. Nodes on JetStream cannot split.
  ConnectedPeriods.prototype.mayBePartitioned = () => false

  const history = join(tmpdir(), `carillon-jetstream-faults-${process.pid}.ndjson`)
  let isRunning = false
  const endMs = performance.now() + durationMs - calmMs
  const disturb = async (): Promise<void> => {
    await until('the load runs', () => isRunning)
    const listStreams = () =>
      manager.streams
        .names()
        .next()
        .catch(() => undefined)
    for (let i = 0; performance.now() < endMs; i++) {
      await sleep(calmMs)
      const streams = (await until('NATS lists its streams', listStreams)).sort()
      const leaders: NatsServer[] = []
      for (const stream of streams) leaders.push(await leaderOf(manager, servers, stream))
      const [name, inject] = serverFaults[i % serverFaults.length] as (typeof serverFaults)[0]
      count(`NATS ${name}`)
      const server = leaders[Math.floor(i / serverFaults.length) % leaders.length] as NatsServer
      t.comment(`${new Date().toISOString()} ${server.place.name}: ${name}`)
      await inject(server)
    }
  }
  const nodes = await planOwnNodes({ members: 3, observers: 0, areCut: false, jetstream: urlsOf(servers) }, [
    carillon,
    'start',
  ])
  const stop = new AbortController()
  t.teardown(() => stop.abort())
  const load = { rate: 30, channels: 6, subscribers: 6, publishers: 3, tenant: 'main', seed: `${seed}` }
  const onProgress = ({ phase }: { phase: string }): void => {
    isRunning ||= phase === 'running'
  }
  const [verdict] = await Promise.all([
    verify({ ...load, nodes, durationMs, faults: ['kill', 'pause'], history, signal: stop.signal, onProgress }),
    disturb(),
  ])
  t.comment(`${formatVerdict(verdict).join('\n')}\nFaults: ${JSON.stringify(counts)}\nHistory: ${history}`)
  t.match(verdict, { ok: true, complete: true })
  t.equal(verdict.counts['gaps'], 0, 'nothing is evicted, so every gap is needless')
  for (const name of ['deliveries', 'lists', 'occupancies']) t.ok(verdict.counts[name], `there are ${name}`)
})
