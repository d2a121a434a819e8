// A network for `verify` whose faults are rules of the kernel's packet filter.
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import type { Cut, CutKind, FaultyNetwork } from '../../../src/tools/verify/fault-network.js'

const folder = '/run/netns'
const prefix = '10.77.0'
/** The address of the process that drives the test. */
const driver = `${prefix}.254`

const run = (command: string, ...args: readonly string[]): void => {
  execFileSync(command, args, { stdio: ['ignore', 'ignore', 'pipe'] })
}

/** How the host of a node treats packets that come from another one. */
const verdicts = { refuse: 'reject with tcp reset', hold: 'drop', 'one way': 'drop' } as const

/**
 * A host for each node: a network namespace with its own address, joined to the others by a bridge.
 * Must run in a network and mount namespace of its own, so that all of it disappears with the process.
 */
export class HostNetwork implements FaultyNetwork {
  /** The kernel can drop and reject packets. A delay would need a queueing discipline that few kernels have. */
  readonly kinds: readonly CutKind[] = ['refuse', 'hold', 'one way']
  readonly cutsObservers = true
  readonly #cuts = new Set<Cut>()
  readonly #names: readonly string[]
  readonly #losesPower: boolean

  /** `losesPower`: a killed node leaves its peers without a reset, like a machine that loses its power. */
  constructor(names: readonly string[], losesPower: boolean) {
    this.#names = names
    this.#losesPower = losesPower
    mkdirSync(folder, { recursive: true })
    run('mount', '-t', 'tmpfs', 'none', folder)
    run('ip', 'link', 'set', 'lo', 'up')
    run('ip', 'link', 'add', 'bridge0', 'type', 'bridge')
    run('ip', 'address', 'add', `${driver}/24`, 'dev', 'bridge0')
    run('ip', 'link', 'set', 'bridge0', 'up')
    for (const name of names) this.#add(name)
  }

  addressOf(name: string): string {
    return `${prefix}.${this.#names.indexOf(name) + 1}`
  }

  /** The command and arguments that start a node on its host, after the host has its power back. */
  startAt(name: string, program: readonly string[]): readonly [string, ...string[]] {
    const restore = 'nft flush chain ip faults output && exec "$@"'
    return this.#at(name, ['sh', '-c', restore, 'sh', ...program])
  }

  cut(cut: Cut): void {
    const { kind, node, others } = cut
    this.#cuts.add(cut)
    if (kind === 'delay') throw new Error('this network cannot delay packets')
    for (const other of others) {
      this.#treat(other, node, verdicts[kind])
      if (kind !== 'one way') this.#treat(node, other, verdicts[kind])
    }
  }

  heal(cut: Cut): Promise<void> {
    this.#cuts.delete(cut)
    for (const name of this.#names) this.#filter(name, 'flush chain ip faults input')
    for (const other of this.#cuts) this.cut(other)
    return Promise.resolve()
  }

  onNodeDown(node: string): void {
    if (this.#losesPower) this.#filter(node, 'add rule ip faults output drop')
  }

  onNodeUp(): Promise<void> {
    return Promise.resolve()
  }

  close(): void {}

  #add(name: string): void {
    const at = (command: string, ...args: readonly string[]): void => run(...this.#at(name, [command, ...args]))
    run('ip', 'netns', 'add', name)
    run('ip', 'link', 'add', `to-${name}`, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name)
    run('ip', 'link', 'set', `to-${name}`, 'master', 'bridge0', 'up')
    at('ip', 'link', 'set', 'lo', 'up')
    at('ip', 'link', 'set', 'eth0', 'up')
    at('ip', 'address', 'add', `${this.addressOf(name)}/24`, 'dev', 'eth0')
    this.#filter(name, 'add table ip faults')
    for (const hook of ['input', 'output'])
      this.#filter(name, `add chain ip faults ${hook} { type filter hook ${hook} priority 0; }`)
  }

  #treat(host: string, from: string, verdict: string): void {
    this.#filter(host, `add rule ip faults input ip saddr ${this.addressOf(from)} ip protocol tcp ${verdict}`)
  }

  #filter(host: string, rule: string): void {
    run(...this.#at(host, ['nft', rule]))
  }

  #at(name: string, program: readonly string[]): readonly [string, ...string[]] {
    return ['nsenter', `--net=${folder}/${name}`, ...program]
  }
}
