// Runs a real node from the chart's pod template. Each pod gets a new loopback address, and DNS keeps listing the first
// three for ever.
import { mkdirSync } from 'node:fs'
import { get } from 'node:http'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { Cli } from '../../support/cli.js'
import { ask } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { until } from '../../support/until.js'
import { expandVariables, type Manifest } from './chart.js'

export const home = scratchFolder()
/** All pods use the same ports, so test files that run at the same time need different subnets. */
export const subnet = `127.${128 + ((process.pid >> 8) % 128)}.${process.pid % 256}`
const records = { 'carillon-seed': [`${subnet}.200`], 'carillon-peers': [1, 2, 3].map((i) => `${subnet}.${i}`) }
let podCount = 0

export class Pod {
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
    const isIPv6 = JSON.stringify(this.#container.env).includes('[$(POD_IP)]')
    // An IPv4-mapped address has the syntax and the sockets of IPv6, but stays on IPv4's loopback network.
    const podIp = isIPv6 ? `::ffff:${this.ip}` : this.ip
    let text = JSON.stringify(expandVariables(workload, name, podIp))
      .replace(/"(0\.0\.0\.0|127\.0\.0\.1):/g, `"${this.ip}:`)
      .replaceAll('"[::]:', `"[${podIp}]:`)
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

  urlOf(probe: string): string {
    const { port, path } = this.#container[probe].httpGet
    return `http://${this.ip}:${this.#container.ports.find(({ name }: Manifest) => name === port).containerPort}${path}`
  }

  /** Runs a probe as the kubelet does, on a new connection. */
  passes(probe: string): Promise<boolean> {
    return new Promise((resolve) => {
      const request = get(this.urlOf(probe), { agent: false }, (reply) => resolve(reply.resume().statusCode === 200))
      request.on('error', () => resolve(false))
    })
  }

  async status(): Promise<Manifest> {
    // Callers poll, and would otherwise take the CPU from the nodes.
    await sleep(150)
    return JSON.parse((await ask(`http://${this.ip}:7401`, 'GET', '/cluster').catch(() => ({ text: '{}' }))).text)
  }

  async whenReady(): Promise<void> {
    const isReady = async () => (await this.status()).ready === true && this.passes('readinessProbe')
    this.isReady = await until('ready', isReady).catch(() => Promise.reject(new Error(this.cli.stderr)))
  }

  async stop(): Promise<void> {
    this.isReady = false
    this.cli.process.kill('SIGTERM')
    await this.cli.ended
  }
}
