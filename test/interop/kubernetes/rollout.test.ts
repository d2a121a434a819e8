// Runs real nodes from the chart's pod template, and replaces them as a StatefulSet does. Each pod gets a new loopback
// address, and DNS keeps listing the first three for ever.
import { randomInt } from 'node:crypto'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { connect } from '../../../src/client/index.js'
import { Cli, run } from '../../support/cli.js'
import { host } from '../../support/free-port.js'
import { ask } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { openService } from '../../support/service.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { until, waitLimitMs } from '../../support/until.js'
import { expandVariables, findCommands, type Manifest, render, runShell } from './chart.js'

const home = scratchFolder()
const subnet = `127.74.${randomInt(256)}`
const records = { 'carillon-seed': [`${subnet}.200`], 'carillon-peers': [1, 2, 3].map((i) => `${subnet}.${i}`) }
let podCount = 0

class Pod {
  readonly ip = `${subnet}.${++podCount}`
  readonly env: Record<string, string>
  readonly cli: Cli
  readonly #container: Manifest
  isReady = false

  constructor(
    t: Test,
    workload: Manifest,
    readonly name: string,
  ) {
    const { containers, volumes } = workload.spec.template.spec
    this.#container = containers[0]
    // Without namespaces, the pod's own addresses and mounts must be replaced.
    let text = JSON.stringify(expandVariables(workload, name, this.ip)).replace(
      /"(0\.0\.0\.0|127\.0\.0\.1):/g,
      `"${this.ip}:`,
    )
    for (const mount of this.#container.volumeMounts) {
      const secret = volumes.find((volume: Manifest) => volume.name === mount.name)?.secret.secretName
      const folder = secret ? join(home, 'carillon-secrets', secret) : join(home, name)
      mkdirSync(folder, { recursive: true })
      text = text.replaceAll(`"${mount.mountPath}/`, `"${folder}/`)
    }
    this.env = JSON.parse(text)
    const dns = {
      NODE_OPTIONS: `--import ${new URL('stale-dns.js', import.meta.url)}`,
      DNS_RECORDS: JSON.stringify(records),
    }
    this.cli = new Cli([...this.#container.args, '--tethered'], { ...this.env, ...dns }, 'tethered')
    t.teardown(() => this.cli.kill())
  }

  async passes(probe: string): Promise<boolean> {
    const { exec, httpGet } = this.#container[probe]
    if (exec) return (await run(exec.command.slice(1), '', this.env)).code === 0
    const { containerPort } = this.#container.ports.find(({ name }: Manifest) => name === httpGet.port)
    const url = `${httpGet.scheme}://${this.ip}:${containerPort}${httpGet.path}`
    return (await runShell(home, `curl --silent --insecure --fail ${url}`)).stdout !== ''
  }

  async status(): Promise<Manifest> {
    // Callers poll, and would otherwise take the CPU from the nodes.
    await sleep(150)
    return JSON.parse((await ask(`http://${this.ip}:7401`, 'GET', '/cluster').catch(() => ({ text: '{}' }))).text)
  }

  async whenReady(): Promise<void> {
    // The probe starts a process, so it runs only when it is likely to pass.
    const isReady = async () => (await this.status()).ready === true && this.passes('readinessProbe')
    this.isReady = await until('ready', isReady).catch(() => Promise.reject(new Error(this.cli.stderr)))
  }

  async stop(): Promise<void> {
    this.isReady = false
    this.cli.process.kill('SIGTERM')
    await this.cli.ended
  }
}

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
      for (const count of [5, 3]) await scale(count)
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
