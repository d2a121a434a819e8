// Runs one verification on hosts of its own and prints the verdict as JSON. Started by `network.test.ts`.

import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { asArguments } from '../../../src/server/config/sources.js'
import type { NodePlan } from '../../../src/server/node/local-cluster.js'
import type { VerifiedNode } from '../../../src/tools/verify/context.js'
import { faultKinds } from '../../../src/tools/verify/faults.js'
import { Prng } from '../../../src/tools/verify/prng.js'
import { verify } from '../../../src/tools/verify/run.js'
import { fromRoot } from '../../support/paths.js'
import { HostNetwork } from './host-network.js'

/** What `network.test.ts` asks for. */
export interface NetworkRun {
  /** The script of the command line. */
  readonly program: string
  readonly nodes: number
  /** With it, there are two observers, and the first member and the first observer have two workers each. */
  readonly hasObservers?: boolean
  readonly seed: string
  readonly seconds: number
  /** Killed nodes leave their peers without a reset. */
  readonly losesPower: boolean
  /** Clocks differ by up to this many minutes, and change while the nodes run. */
  readonly clockMinutes: number
  readonly history: string
}

const run: NetworkRun = JSON.parse(process.argv[2] ?? '')
const { hasObservers } = run
const members = Array.from({ length: run.nodes }, (_, i) => `node-${i + 1}`)
const names = [...members, ...(hasObservers ? ['observer-1', 'observer-2'] : [])]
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
  trackChannels: ['verify-*:*'],
} as const

const planOf = (name: string): NodePlan & VerifiedNode => {
  const address = network.addressOf(name)
  const observes = !members.includes(name)
  const seeds = names
    .filter((other) => other !== name && (observes || members.includes(other)))
    .map((other) => `${network.addressOf(other)}:7500`)
  const own = {
    name,
    listen: `${address}:7400`,
    adminListen: `${address}:7401`,
    peerListen: `${address}:7500`,
    workers: hasObservers && name.endsWith('-1') ? 2 : 0,
    ...(observes ? { observe: seeds } : { join: seeds }),
  }
  const program = [process.execPath, '--import', preload, run.program, 'start', '--tethered']
  const [command, ...args] = network.startAt(name, [...program, ...asArguments({ ...options, ...own })])
  const env = { ...process.env, TEST_CLOCK: join(clocks, name), CARILLON_SECRET: 'a secret that only the tests know' }
  return { name, url: `http://${address}:7400`, adminUrl: `http://${address}:7401`, observes, command, args, env }
}

for (const name of names) setClock(name)
const clockTimer = setInterval(() => setClock(random.pick(names)), 5000)

const fileOf = (pid: number, name: string): string => {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8')
  } catch {
    return ''
  }
}

/** Returns the ids of the children of a process that run Carillon. */
const childrenOf = (pid: number): number[] =>
  fileOf(pid, `task/${pid}/children`)
    .split(' ')
    .map(Number)
    .filter((child) => fileOf(child, 'cmdline').includes(run.program))

/** Kills a worker, or pauses it. The nodes are children of this process, and workers are theirs. */
const strikeWorker = (): void => {
  const workers = childrenOf(process.pid).flatMap(childrenOf)
  if (workers.length === 0) return
  const pid = random.pick(workers)
  const send = (signal: string): unknown => fileOf(pid, 'cmdline').includes(run.program) && process.kill(pid, signal)
  send(random.pick(['SIGKILL', 'SIGSTOP']))
  setTimeout(() => send('SIGCONT'), random.between(100, 6000))
}
const workerTimer = setInterval(strikeWorker, 9000)
setTimeout(() => clearInterval(workerTimer), run.seconds * 1000)

const verdict = await verify({
  nodes: { plans: names.map(planOf), network },
  tenant: 'main',
  seed: run.seed,
  faults: faultKinds,
  durationMs: run.seconds * 1000,
  rate: hasObservers ? 100 : 300,
  channels: 12,
  subscribers: 8,
  publishers: 6,
  signal: new AbortController().signal,
  history: run.history,
})
clearInterval(clockTimer)
process.stdout.write(JSON.stringify(verdict), () => process.exit(0))
