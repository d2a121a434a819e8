// Restarts a node whose tenants are all busy, and compares loading them together with loading one after another. NATS
// has its default settings.
import { test } from 'tap'
import { fillTenants, readTenants } from '../interop/jetstream/many-tenants.js'
import { startNats, urlsOf } from '../interop/jetstream/nats.js'
import { compare } from '../support/compare.js'
import { containerEnv, peakMibOf } from '../support/container-node.js'
import { startProcess } from '../support/node-processes.js'

const runs = 5
const cases = [
  { mib: 512, count: 40, bytes: 12e6, messageBytes: 10_000 },
  { mib: 3072, count: 100, bytes: 8e6, messageBytes: 10_000 },
  { mib: 1024, count: 40, bytes: 5e6, messageBytes: 500 },
]

for (const { mib, ...tenants } of cases)
  test(`${mib} MiB, and ${tenants.count} tenants of ${tenants.bytes / 1e6} MB`, async (t) => {
    const flags = ['--jetstream', urlsOf(await startNats(t)), '--name', 'node', '--retention-seconds', '3600']
    const start = async () => {
      const node = await startProcess(t, flags, containerEnv(mib))
      await node.answers('/readyz', 200)
      return node
    }
    const writer = await start()
    await fillTenants(writer.url, tenants)
    await writer.stop()

    const measure = async (width: number): Promise<number> => {
      const node = await start()
      const startMs = performance.now()
      await readTenants(node.url, tenants, width)
      const ms = performance.now() - startMs
      t.comment(`${width} at a time: ${ms.toFixed(0)} ms, peak ${peakMibOf(node)} MiB`)
      t.notMatch(node.said, 'jetstream_disconnected')
      compare(t, peakMibOf(node), '<', 0.9 * mib, 'the peak')
      await node.stop()
      return ms
    }
    const ratios: number[] = []
    for (let run = 0; run < runs; run++) ratios.push((await measure(tenants.count)) / (await measure(1)))
    const median = ratios.sort((a, b) => a - b)[Math.floor(runs / 2)]
    t.comment(`together, the tenants take ${median?.toFixed(2)} times as long as one after another`)
  })
