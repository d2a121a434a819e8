// Runs real nodes from the chart's pod template, and replaces them as a StatefulSet does. This guards the chart in CI,
// and with stale DNS. test/platforms/kubernetes.test.ts has the real controller.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { run } from '../../support/cli.js'
import { host } from '../../support/free-port.js'
import { openService } from '../../support/service.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { until, waitLimitMs } from '../../support/until.js'
import { findCommands, render, runShell } from './chart.js'
import { home, Pod, subnet } from './pod.js'

test('the nodes of the chart roll from 3 to 5 and back under load, with stale DNS', async (t) => {
  await runShell(home, findCommands('openssl rand'))
  const pods: Pod[] = []
  await openService(t, () => pods.map(({ ip }) => ({ host: ip, port: 7500 })), { host: `${subnet}.200`, port: 7500 })
  const port = await openService(t, () => pods.flatMap(({ ip, isReady }) => (isReady ? { host: ip, port: 7400 } : [])))
  const scale = async (replicaCount: number): Promise<void> => {
    const set = render({ replicaCount })['StatefulSet/carillon']
    // The controller waits for new pods, but it stops the surplus ones together with the first outdated one.
    const surplus = pods.splice(set.spec.replicas)
    const outdated = [...pods.entries()].reverse()
    while (pods.length < set.spec.replicas) pods.push(new Pod(t, set, `carillon-${pods.length}`))
    await Promise.all(pods.map((pod) => pod.whenReady()))
    for (const [i, old] of outdated) {
      await Promise.all([old, ...surplus.splice(0)].map((pod) => pod.stop()))
      t.notMatch(old.cli.stderr, 'memory_lost')
      pods[i] = new Pod(t, set, old.name)
      await pods[i].whenReady()
    }
    for (const pod of pods)
      await until('one view', async () => (await pod.status()).view?.members.length === replicaCount)
  }

  await scale(3)
  const [first] = pods as [Pod]
  for (const probe of ['startupProbe', 'livenessProbe']) t.ok(await first.passes(probe), probe)
  t.has(await run(['config', 'check', '--production'], '', first.env), { code: 0, stdout: '' })
  const observer = new Pod(t, render({ observers: { replicaCount: 1 } })['Deployment/carillon-observer'], 'observer')
  await observer.whenReady()

  const subscribe = async (to: number) => {
    const ingress = await TcpProxy.open(t, true)
    ingress.lay(to)
    const token = readFileSync(join(home, 'carillon-secrets/backend-key'), 'utf8').trim()
    const bus = connect({
      servers: [`http://${host}:${ingress.port}`],
      token,
      publishTimeoutMs: waitLimitMs,
      backoff: { firstMs: 100, maxMs: 1000 },
    })
    t.teardown(() => bus.close())
    const received: unknown[] = []
    await bus.subscribe('a', (event) => received.push(event.type === 'gap' || event.late ? event : event.message.n))
      .ready
    return { bus, received }
  }
  const atService = await subscribe(port)
  const atObserver = await subscribe(await openService(t, () => [{ host: observer.ip, port: 7400 }]))
  const sent: number[] = []
  let isRolling = true
  const load = async (): Promise<void> => {
    for (let n = 0; isRolling; n++) {
      const startMs = performance.now()
      await Promise.all([atService.bus.publish('a', { n }), sleep(50)])
      const tookMs = Math.round(performance.now() - startMs)
      if (tookMs > 500) t.comment(`with ${pods.length} pods, a publish took ${tookMs} ms`)
      sent.push(n)
    }
  }
  const roll = async (): Promise<void> => {
    try {
      for (const count of [4, 5, 3]) await scale(count)
    } finally {
      isRolling = false
    }
  }
  await Promise.all([load(), roll()])
  // Two clusters would show as missing or late messages, or as a gap.
  for (const { received } of [atService, atObserver]) {
    await until('all messages have arrived', () => received.length >= sent.length)
    t.strictSame(received, sent, `${sent.length} messages`)
  }

  const commands = findCommands('carillon doctor').replace('7400', `${port}`)
  const check = () => runShell(home, commands).catch((error) => void t.comment(error.stdout, error.stderr))
  t.match((await until('the checks pass', check)).stdout, /is ready: 3 nodes.*All 4 nodes are ready.*SSE works/s)
})
