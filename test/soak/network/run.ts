// Runs one verification on hosts of its own and prints the verdict as JSON. Started by `network.test.ts`.

import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { asArguments } from '../../../src/config/sources.js'
import type { NodePlan } from '../../../src/node/local-cluster.js'
import type { Target } from '../../../src/verify/context.js'
import { faultKinds } from '../../../src/verify/faults.js'
import { Prng } from '../../../src/verify/prng.js'
import { verify } from '../../../src/verify/run.js'
import { fromRoot } from '../../support/paths.js'
import { HostNetwork } from './host-network.js'

/** What `network.test.ts` asks for. */
export interface NetworkRun {
  /** The script of the command line. */
  readonly program: string
  readonly nodes: number
  readonly seed: string
  readonly seconds: number
  /** Killed nodes leave their peers without a reset. */
  readonly losesPower: boolean
  /** Clocks differ by up to this many minutes, and change while the nodes run. */
  readonly clockMinutes: number
  readonly history: string
}

const run: NetworkRun = JSON.parse(process.argv[2] ?? '')
const names = Array.from({ length: run.nodes }, (_, i) => `node-${i + 1}`)
const network = new HostNetwork(names, run.losesPower)
const random = new Prng(`${run.seed} clocks`)
const clocks = mkdtempSync(join(tmpdir(), 'clocks-'))
const preload = fromRoot('test/soak/network/clock.mjs')

const setClock = (name: string): void => {
  const limitMs = run.clockMinutes * 60_000
  writeFileSync(join(clocks, name), String(Math.round(random.between(-limitMs, limitMs))))
}

const options = {
  logLevel: 'warn',
  logFormat: 'text',
  insecure: true,
  retentionCount: 1_000_000,
  retentionSeconds: 86_400,
  retentionBytes: 2 ** 32,
  drainTimeout: 3,
} as const

const planOf = (name: string): NodePlan & Target => {
  const address = network.addressOf(name)
  const seeds = names.filter((other) => other !== name).map((other) => `${network.addressOf(other)}:7500`)
  const own = {
    ...{ name, listen: `${address}:7400`, adminListen: `${address}:7401` },
    ...{ peerListen: `${address}:7500`, join: seeds },
  }
  const program = [process.execPath, '--import', preload, run.program, 'start', '--tethered']
  const [command, ...args] = network.startAt(name, [...program, ...asArguments({ ...options, ...own })])
  const env = { ...process.env, TEST_CLOCK: join(clocks, name), CARILLON_SECRET: 'a secret that only the tests know' }
  return { name, url: `http://${address}:7400`, adminUrl: `http://${address}:7401`, command, args, env }
}

for (const name of names) setClock(name)
const clockTimer = setInterval(() => setClock(random.pick(names)), 5000)

const verdict = await verify({
  ...{ nodes: { plans: names.map(planOf), network }, database: 'main', seed: run.seed, faults: faultKinds },
  ...{ durationMs: run.seconds * 1000, rate: 300, channels: 12, subscribers: 8, publishers: 6 },
  ...{ signal: new AbortController().signal, history: run.history },
})
clearInterval(clockTimer)
process.stdout.write(JSON.stringify(verdict), () => process.exit(0))
