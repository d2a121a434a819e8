// The endpoint of the guides through the faults of real processes, with the default timeouts. It is nearly idle, and
// takes about nine minutes. test/slow-unit/core/occupancy/webhooks.test.ts has the same faults in virtual time.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { startWebhookRoute } from '../interop/docs/webhook-route.js'
import { compare } from '../support/compare.js'
import { host } from '../support/free-port.js'
import { ProcessCluster } from '../support/node-processes.js'
import { connectUser, jwtSecret } from '../support/occupancy.js'
import { until } from '../support/until.js'

test('the endpoint has the true state within two minutes after each fault', async (t) => {
  const route = await startWebhookRoute(t)
  const flags = ['--auth', 'jwt', '--config', route.config]
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  const { nodes, urls } = cluster
  await connectUser(t, urls, 'stays')
  let guest = await connectUser(t, urls, 'first')

  /** Connects a new guest, and waits until the endpoint has forgotten the previous one. */
  const checkAfter = async (fault: string, user: string, servers = urls): Promise<void> => {
    const startMs = performance.now()
    await guest.close()
    guest = await connectUser(t, servers, user)
    const names = `${[user, 'stays'].flatMap((each) => [`user ${each}`, `channel feed:${each}`]).sort()}`
    await until(`the true state after ${fault}`, async () => {
      await sleep(250)
      return `${await route.readNames()}` === names
    })
    const seconds = Math.round((performance.now() - startMs) / 1000)
    compare(t, seconds, '<', 120, `${fault}: ${seconds} s`)
  }
  const findSender = () =>
    until('a node sends', async () => {
      for (const node of nodes) if ((await node.status())?.gauges['webhook_sender']) return node
      return undefined
    })

  const sender = await findSender()
  await checkAfter('the start', 'at-sender', [sender.url])
  await sender.kill()
  await checkAfter('a kill of the sender', 'after-kill')
  sender.start()
  await cluster.joined()

  for (const node of nodes) {
    await node.stop()
    node.start()
    await cluster.joined()
  }
  await checkAfter('a rolling restart', 'after-restart')

  await Promise.all(nodes.map((node) => node.stop()))
  await guest.close()
  for (const node of nodes) node.start()
  await checkAfter('a stop of all nodes', 'after-stop')

  route.server.close().closeAllConnections()
  await guest.close()
  guest = await connectUser(t, urls, 'during-downtime')
  await sleep(300_000)
  t.match(await (await findSender()).status(), { gauges: { webhook_failing: 1 } })
  await once(route.server.listen(Number(new URL(route.url).port), host), 'listening')
  await checkAfter('five minutes of downtime', 'after-downtime')
})
