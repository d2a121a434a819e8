import { mkdtemp, rm } from 'node:fs/promises'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Command } from 'commander'
import { secondsFrom } from '../src/cli/flags.js'
import { tableOf, whole } from '../src/cli/table.js'
import { messageOf } from '../src/runtime/error-message.js'
import { host } from '../test/support/free-port.js'
import { bareNode, carillon } from './replicas/carillon.js'
import { nats } from './replicas/nats.js'
import { redis } from './replicas/redis.js'
import type { System } from './replicas/system.js'
import { about } from './report.js'
import { machine } from './workload/machine.js'
import { cpuMsOf } from './workload/usage.js'

interface Flags {
  readonly duration: number
  readonly warmup: number
}

const connections = 32
const channels = 100
const text = '.'.repeat(180)

/** Publishes one message after the other on each connection, and counts the acknowledgements. */
class Load {
  acknowledged = 0
  /** Why a server refused a message. */
  error: unknown
  #sent = 0
  readonly #system: System
  readonly #sockets

  constructor(system: System, port: number) {
    this.#system = system
    this.#sockets = Array.from({ length: connections }, () => this.#open(port))
  }

  #open(port: number) {
    const socket = connect({ port, host, noDelay: true })
    let received = ''
    const next = (): void => {
      received = ''
      const number = this.#sent++
      socket.write(this.#system.publish(`c${number % channels}`, `{"number":${number},"text":"${text}"}`))
    }
    socket.on('connect', () => {
      socket.write(this.#system.greeting ?? '')
      next()
    })
    socket.on('data', (chunk) => {
      received += chunk.toString('latin1')
      try {
        if (!this.#system.isAcknowledged(received)) return
        this.acknowledged++
        next()
      } catch (error) {
        this.error ??= error
        socket.destroy()
      }
    })
    return socket
  }

  end(): void {
    for (const socket of this.#sockets) socket.destroy()
  }
}

const measure = async (system: System, { duration, warmup }: Flags): Promise<readonly string[]> => {
  const folder = await mkdtemp(join(tmpdir(), 'replicas-'))
  const { port, pids, stop } = await system.start(folder)
  try {
    const load = new Load(system, port)
    await sleep(warmup * 1000)
    const before = { cpuMs: cpuMsOf(pids) ?? 0, count: load.acknowledged }
    await sleep(duration * 1000)
    const count = load.acknowledged - before.count
    const cost = (((cpuMsOf(pids) ?? 0) - before.cpuMs) * 1000) / count
    load.end()
    if (load.error) throw load.error
    return [system.name, `${system.copies}`, cost.toFixed(1), whole(count / duration)]
  } finally {
    await stop()
    await rm(folder, { recursive: true, force: true })
  }
}

const run = async (flags: Flags): Promise<void> => {
  const rows: (readonly string[])[] = []
  for (const system of [carillon, bareNode, nats, redis])
    try {
      rows.push(await measure(system, flags))
    } catch (error) {
      rows.push([system.name, '-', '-', messageOf(error)])
    }
  const head = ['three servers', 'copies', 'CPU us a message', 'messages/s']
  process.stdout.write(`${[about(machine()), '', ...tableOf(head, rows)].join('\n')}\n`)
}

await new Command('bench:replicas')
  .description(
    'Measures what one acknowledged publish costs on three servers together, beside other systems that are installed.',
  )
  .option('--duration <seconds>', 'length of each run', secondsFrom(0.5, 3600), 10)
  .option('--warmup <seconds>', 'load that is not measured', secondsFrom(0, 3600), 15)
  .action(run)
  .parseAsync()
