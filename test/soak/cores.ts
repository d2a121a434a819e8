// Assigns CPU cores. Node, clients and attackers are processes of one machine here. If the system placed them,
// a busy node would wait for a core that others hold, and the test would measure the scheduler. So the main thread of
// the node has a core to itself, with and without attacks. All others share the rest.
//
// The helper threads of V8 stay on the shared cores: each would take the core for some milliseconds when it wakes up.
//
// This needs util-linux and two cores. Otherwise the system places all processes.
import { spawnSync } from 'node:child_process'
import { constants, setPriority } from 'node:os'

export interface Cores {
  readonly node: string
  readonly others: string
}

const run = (command: string, args: readonly string[]): string | undefined => {
  const { status, stdout } = spawnSync(command, args, { encoding: 'utf8', env: { ...process.env, LC_ALL: 'C' } })
  return status === 0 ? stdout : undefined
}

/** Expands a list such as `0,2-4`. */
const listed = (text: string): readonly number[] =>
  text.split(',').flatMap((part) => {
    const [first = 0, last = first] = part.split('-').map(Number)
    return Array.from({ length: last - first + 1 }, (_, i) => first + i)
  })

/** The cores that this process may use. */
export const shareOut = (): Cores | undefined => {
  const allowed = run('taskset', ['-c', '-p', `${process.pid}`])
    ?.split(':')
    .at(-1)
    ?.trim()
  const [node, ...others] = listed(allowed ?? '')
  return node === undefined || others.length === 0 ? undefined : { node: `${node}`, others: others.join(',') }
}

/** Moves this process, with its threads and later children. */
export const moveTo = (cores: string): void => {
  run('taskset', ['-a', '-c', '-p', cores, `${process.pid}`])
}

/** Moves the main thread of that process only. */
export const moveMainThread = (cores: string, pid: number): void => {
  run('taskset', ['-c', '-p', cores, `${pid}`])
}

/** Gives this process only idle time. The lowest nice level would still take time from others. */
export const yieldAll = (): void => {
  run('chrt', ['-a', '-i', '-p', '0', `${process.pid}`])
}

/**
 * Lets this process run before others on its core. The node's helper threads would hold the core for up to 4 ms, and
 * that would be measured. Later children inherit this. Returns false if the user has no permission to do it.
 */
export const comeFirst = (): boolean => {
  try {
    setPriority(constants.priority.PRIORITY_HIGHEST)
    return true
  } catch {
    return false
  }
}
