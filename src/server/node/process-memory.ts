// Finds out how much memory this process may use.
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'

/** Memory that this process may use, in bytes. */
export interface ProcessMemory {
  /** The part of the memory that long-lived JavaScript objects may take: V8's old space. */
  readonly heapBytes: number
  readonly totalBytes: number
}

/**
 * Returns the size of V8's old space: the value of `--max-old-space-size` if it is given, and otherwise an estimate.
 * The estimate subtracts 48 MiB from V8's heap limit for the young generation, whose real size depends on the version
 * (48 MiB in Node.js 20, 96 MiB in 26).
 */
const oldSpaceBytes = (): number => {
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const givenMib = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1])
  return givenMib > 0 ? givenMib * 2 ** 20 : getHeapStatistics().heap_size_limit - 48 * 2 ** 20
}

/** Returns the memory limit of this process's container or systemd unit in bytes, or undefined if there is none. */
export const containerLimit = (): number | undefined => {
  // Without a limit, `constrainedMemory` returns 0, undefined or a huge number, depending on the version of Node.js.
  const bytes = process.constrainedMemory()
  return bytes > 0 && bytes < totalmem() ? bytes : undefined
}

/** The environment variable by which `carillon cluster` tells its nodes how many share the memory. Not public. */
export const localNodesVariable = '_CARILLON_LOCAL_NODES'

/** Returns this process's equal part of the machine or container, if its node has `processes` processes. */
export const processMemory = (processes = 1): ProcessMemory => {
  const nodes = Number(process.env[localNodesVariable]) || 1
  return { heapBytes: oldSpaceBytes(), totalBytes: (containerLimit() ?? totalmem()) / nodes / processes }
}
