// Measures what a node saves when nginx routes 200 tenants over four nodes. A fifth node, with streams of its own,
// serves the same load alone at the same time.
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { test } from 'tap'
import { WebSocket } from 'ws'
import { startNats } from '../interop/jetstream/nats.js'
import { routeByTenant } from '../interop/jetstream/routing.js'
import { compare } from '../support/compare.js'
import { startProcess, type TestProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'

const tenants = Array.from({ length: 200 }, (_, i) => `tenant-${i}`)
/**
 * In each round, every tenant gets `messages` single publishes, and the round ends when all have arrived. So both
 * sides do the same work, however busy the machine is. V8 compiles the code of the nodes during the first rounds.
 */
const rounds = { warmUp: 30, measured: 20, messages: 5 }

/** Returns the CPU time of all threads of a process, in clock ticks. */
const cpuOf = ({ cli }: TestProcess): number => {
  const fields = readFileSync(`/proc/${cli.pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
  return Number(fields[11]) + Number(fields[12])
}

test('each of four nodes retains only the messages of its own tenants', async (t) => {
  const jetstream = (await startNats(t))[0]?.url ?? ''
  const start = async (name: string, prefix: string): Promise<TestProcess> => {
    const node = await startProcess(t, ['--jetstream', jetstream, '--name', name, '--jetstream-prefix', prefix])
    await node.answers('/readyz', 200)
    return node
  }
  const routed = await Promise.all(['a', 'b', 'c', 'd'].map((name) => start(name, 'routed')))
  const alone = await start('alone', 'alone')
  const urlOf = ({ port }: TestProcess): string => `http://127.0.0.1:${port}`
  const proxies = [await routeByTenant(t, routed.map(urlOf)), await routeByTenant(t, Array(4).fill(urlOf(alone)))]
  let [published, received] = [0, 0]
  const errors: string[] = []
  // One plain WebSocket publishes and subscribes for each tenant. The library would take more CPU time than the nodes.
  const open = async (proxy: string, tenant: string): Promise<WebSocket> => {
    const socket = new WebSocket(`${proxy.replace('http', 'ws')}/${tenant}/bus/socket?channel=news`, 'carillon.v1')
    t.teardown(() => socket.terminate())
    await once(socket, 'message')
    return socket.on('message', (frame) => {
      const text = String(frame)
      if (text.startsWith('{"type":"message"')) received++
      if (text.startsWith('{"type":"error"')) errors.push(text)
    })
  }
  const publish = (socket: WebSocket): void =>
    socket.send(
      JSON.stringify({ type: 'publish', id: ++published, channel: 'news', message: { text: 'x'.repeat(200) } }),
    )
  const pairs: (readonly WebSocket[])[] = []
  for (const tenant of tenants) {
    const pair = await Promise.all(proxies.map((proxy) => open(proxy, tenant)))
    pairs.push(pair)
    for (const socket of pair) publish(socket)
  }
  await until('all tenants have a stream', () => received === published)
  const run = async (count: number): Promise<void> => {
    for (let round = 0; round < count; round++) {
      for (const socket of pairs.flat()) for (let i = 0; i < rounds.messages; i++) publish(socket)
      await until('all messages have arrived', () => received === published || errors.length > 0)
    }
  }
  await run(rounds.warmUp)
  const nodes = [alone, ...routed]
  const before = nodes.map(cpuOf)
  await run(rounds.measured)
  const cpu = nodes.map((node, i) => cpuOf(node) - (before[i] ?? 0))
  t.same(errors.slice(0, 3), [])
  const statuses = await Promise.all(nodes.map((node) => node.status()))
  const memory = statuses.map((status) => status?.gauges['retained_bytes'] ?? 0)
  t.comment(`${published / 2} messages; the node that serves all: ${cpu[0]} ticks, ${memory[0]} bytes`)
  for (let i = 1; i < nodes.length; i++) {
    const { log, skew, gauges } = statuses[i] ?? {}
    const shares = [cpu, memory].map((all) => (all[i] ?? 0) / (all[0] ?? 0))
    const open = log?.kind === 'jetstream' ? log.streams.length : 0
    t.comment(`${open} tenants: CPU time and message memory ${shares.map((share) => share.toFixed(2)).join(' and ')}`)
    // The hash of nginx depends on the ports. With an even quarter of the tenants, this limit is 0.35.
    compare(t, Number(shares[1]), '<=', open / tenants.length + 0.1, 'its share of the message memory')
    t.equal(skew, undefined)
    t.equal(gauges?.['skew'], 0)
  }
})
