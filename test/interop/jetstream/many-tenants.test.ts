// A node loads more than NATS buffers for one connection. `test/measure/jetstream-many-tenants.test.ts` has the full size.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { startProcess, type TestProcess } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { fillTenants, readTenants } from './many-tenants.js'
import { startNats, urlsOf } from './nats.js'

const tenants = { count: 30, bytes: 2_000_000, messageBytes: 50_000 }

const start = async (t: Test, jetstream: string, name: string): Promise<TestProcess> => {
  const node = await startProcess(t, ['--jetstream', jetstream, '--name', name])
  await node.answers('/readyz', 200)
  return node
}

test('a new node loads all tenants, and catches up after a drop whose cause its log names', async (t) => {
  const logFile = join(t.testdir(), 'nats.log')
  const jetstream = urlsOf(await startNats(t, 1, `max_pending: 16MB\nlog_file: "${logFile}"`))
  const findDrops = (): string[] => readFileSync(logFile, 'utf8').match(/cid:\d+.*Slow Consumer Detected/g) ?? []
  const writer = await start(t, jetstream, 'writer')
  await fillTenants(writer.url, tenants)

  const node = await start(t, jetstream, 'new')
  await readTenants(node.url, tenants)
  t.strictSame(findDrops(), [], 'NATS has dropped no node')

  node.pause()
  await fillTenants(writer.url, tenants)
  await until('NATS has dropped the paused node', () => findDrops().length > 0)
  node.resume()
  const [, clientId] = await until('the log has the cause', () => /(cid:\d+).*Slow Consumer/.exec(node.said) ?? false)
  t.match(findDrops()[0], `${clientId} `)

  const committedBy = async (each: TestProcess): Promise<number> => {
    const { log } = await until('a status', () => each.status())
    return log.kind === 'jetstream' ? log.streams.reduce((sum, { committed }) => sum + committed, 0) : 0
  }
  await until('the node has caught up', async () => (await committedBy(node)) === (await committedBy(writer)))
  t.equal(findDrops().length, 1)
})
