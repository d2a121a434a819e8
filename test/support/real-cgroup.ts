// A real memory cgroup for a node, in place of a simulated container. It needs root and cgroup v1, as in the lab.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'

/** The folder of the memory cgroup in which the tests run, if they may create cgroups below it. The lab removes those. */
export const cgroupFolder = process.env['CARILLON_TEST_CGROUP']

let count = 0

export class RealCgroup {
  readonly #folder = `${cgroupFolder}/node-${process.pid}-${count++}`

  constructor(mib: number) {
    mkdirSync(this.#folder)
    writeFileSync(`${this.#folder}/memory.limit_in_bytes`, `${mib}M`)
    // Only a limit makes cgroup v1 count socket buffers. This one is too high to hold them back.
    writeFileSync(`${this.#folder}/memory.kmem.tcp.limit_in_bytes`, '64G')
  }

  /** Calls `spawn`, whose new process then belongs to this cgroup from its start. */
  async spawnInside<Result>(spawn: () => Promise<Result>): Promise<Result> {
    writeFileSync(`${this.#folder}/cgroup.procs`, `${process.pid}`)
    try {
      return await spawn()
    } finally {
      writeFileSync(`${cgroupFolder}/cgroup.procs`, `${process.pid}`)
    }
  }

  /** What cgroup v2 would charge now, in MiB: the process's memory, the kernel's objects for it, and socket buffers. */
  get usedMib(): number {
    const read = (name: string): number => Number(readFileSync(`${this.#folder}/memory.${name}`, 'latin1'))
    return (read('usage_in_bytes') + read('kmem.tcp.usage_in_bytes')) / 2 ** 20
  }
}
