// How long after the crash of a node on JetStream a removal and a purge are confirmed again.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { signToken } from '../../src/sdk/token/index.js'
import { startNats, urlsOf } from '../interop/jetstream/nats.js'
import { startProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'

const secret = 's'.repeat(32)

test('a removal and a purge beside a dead node', async (t) => {
  const flags = ['--auth', 'jwt', '--suspect-timeout', '3', '--jetstream', urlsOf(await startNats(t))]
  const start = (name: string) => startProcess(t, [...flags, '--name', name], { CARILLON_JWT_SECRET: secret })
  const [alive, dead] = [await start('alive'), await start('dead')]
  const token = await signToken({ revoke: true, purge: true, publish: '*' }, secret)
  const bus = connect({ servers: [alive.url], discover: false, token })
  t.teardown(() => bus.close())
  await bus.publish('doc:7', {})
  await until('both nodes confirm', async () => (await bus.revoke('ann')).answered.length === 2)

  await dead.kill()
  const killedMs = performance.now()
  const calls = {
    removal: () => bus.revoke('ann', { channels: 'doc:7' }),
    purge: () => bus.purge({ channels: ['doc:7'] }),
  }
  const waits = Object.entries(calls).map(async ([name, call]) => {
    while ((await call()).missing.length > 0) await sleep(500)
    t.comment(`a ${name} is confirmed ${((performance.now() - killedMs) / 1000).toFixed(1)} s after the crash`)
  })
  await Promise.all(waits)
})
