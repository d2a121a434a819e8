import { execFileSync } from 'node:child_process'
import { cpus, totalmem } from 'node:os'

/** The machine and software of a measurement. */
export interface Machine {
  readonly cpu: string
  readonly cores: number
  readonly memoryGiB: number
  readonly node: string
  readonly commit: string
  readonly date: string
}

const commitHere = (): string => {
  try {
    const told = execFileSync('git', ['describe', '--always', '--dirty'], {
      cwd: import.meta.dirname,
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    return told.toString().trim()
  } catch {
    return 'unknown'
  }
}

export const machine = (): Machine => ({
  cpu: cpus()[0]?.model.trim() ?? 'unknown',
  cores: cpus().length,
  memoryGiB: Math.round(totalmem() / 2 ** 30),
  node: process.version,
  commit: commitHere(),
  date: new Date().toISOString().slice(0, 16),
})

export const about = ({ cpu, cores, memoryGiB, node, commit, date }: Machine): string =>
  `${cores} × ${cpu}, ${memoryGiB} GiB, Node ${node}, commit ${commit}, ${date}`
