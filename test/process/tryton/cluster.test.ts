import { test } from 'tap'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { FakePostgres } from '../../integration/server/protocols/tryton/fake-postgres.js'
import { patientStatus, run } from '../../support/cli.js'
import { ask } from '../../support/request.js'
import { agreed, startNode, startNodes, statusOf } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'

interface Batch {
  readonly messages: readonly { readonly channel: string; readonly message: { readonly n: number } }[]
}

const kept = async (node: NodeRuntime): Promise<readonly number[]> => {
  const request = { channels: ['user:1', 'user:2'], cursor: 'earliest', limit: 1000, timeout: 0 }
  const batch: Batch = JSON.parse((await ask(node.url, 'POST', '/tryton/bus/poll', request)).text)
  return batch.messages.map(({ message }) => message.n)
}

test('three nodes that listen to one database store each message once and in order, although one stops', async (t) => {
  const postgres = await FakePostgres.start(t)
  const nodes = await startNodes(t, 3, { trytonListen: [postgres.url('tryton')] })
  const [one, two, three] = nodes as [NodeRuntime, NodeRuntime, NodeRuntime]
  await until('all listen', () => nodes.every((node) => node.status().feeds?.[0]?.state === 'listening'))
  const total = 600
  for (let n = 0; n < total; n++) {
    postgres.notify(`user:${1 + (n % 2)}`, { type: 'notification', n, message_id: `uuid-${n}` })
    if (n === total / 2) await until('some are there', async () => (await kept(two)).length > 0)
    if (n === total / 2) void one.close()
  }
  await agreed([two, three])
  await until('all are there', async () => (await kept(two)).length >= total)
  const expected = Array.from({ length: total }, (_, n) => n)
  for (const node of [two, three]) t.strictSame(await kept(node), expected, node.name)
  const shown = await run([...patientStatus, '--server', two.url])
  t.match(shown.stdout, /DATABASE.*\ntryton +listening +600 /)
  const { feeds } = await statusOf(two)
  t.match(feeds, [{ database: 'tryton', state: 'listening', heard: total, waiting: 0, dropped: 0, losses: 0 }])
})

test('with --auth trytond, the commands authenticate with an API key', async (t) => {
  const token = 'a-token-of-the-tests'
  const node = await startNode(t, { auth: 'trytond=http://127.0.0.1:1', apiKey: token })
  const publish = ['publish', 'a', '{"n":1}', '--server', node.url, '--timeout', '5']
  t.match(await run(publish), { code: 1, stderr: /authentication is required/ })
  t.match(await run(publish, '', { CARILLON_TOKEN: token }), { code: 0 })
})
