// Finds out how much memory, and how many open files, this process may use.
import { totalmem } from 'node:os'
import { posix } from 'node:path'
import { getHeapStatistics } from 'node:v8'
import { tryRead } from '../runtime/system-file.js'

/** Memory that this process may use, in bytes. */
export interface ProcessMemory {
  /** The part of the memory that long-lived JavaScript objects may take: V8's old space. */
  readonly heapBytes: number
  readonly totalBytes: number
}

/**
 * Returns the size of V8's old space: the value of `--max-old-space-size` if it is given, and otherwise an estimate.
 * The estimate subtracts 48 MiB from V8's heap limit for the young generation, although that can take 96 MiB in
 * Node.js 26.
 */
const oldSpaceBytes = (): number => {
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const givenMib = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1])
  return givenMib > 0 ? givenMib * 2 ** 20 : getHeapStatistics().heap_size_limit - 48 * 2 ** 20
}

/** Returns a cgroup's path and those of its parents, up to the root. */
const listAncestors = (path: string): readonly string[] => {
  const parent = posix.dirname(path)
  return parent === path ? [path] : [path, ...listAncestors(parent)]
}

/**
 * Returns the memory limits of this process's cgroup and of its parents, in bytes. `process.constrainedMemory` reads only
 * the former, and so misses the limit of a systemd slice or an ECS task. In cgroup v1, `memory.stat` also has the limits
 * of parents that a container cannot see.
 */
export const listCgroupLimits = (read = tryRead): readonly number[] => {
  const cgroups = read('/proc/self/cgroup')
  const v1 = /^\d+:(?:\w+,)*memory(?:,\w+)*:(\/.*)$/m.exec(cgroups)?.[1]
  const v2 = /^0::(\/.*)$/m.exec(cgroups)?.[1]
  const readV1 = (path: string) =>
    /^hierarchical_memory_limit (\d+)/m.exec(read(posix.join('/sys/fs/cgroup/memory', path, 'memory.stat')))?.[1]
  const readV2 = (path: string) =>
    ['memory.max', 'memory.high'].map((name) => read(posix.join('/sys/fs/cgroup', path, name)))

  const texts = v1 ? listAncestors(v1).map(readV1) : listAncestors(v2 ?? '/').flatMap(readV2)
  return texts.map(Number).filter((bytes) => bytes > 0)
}

/** Without a limit, the system reports 0, undefined or a huge number. */
const isLimit = (bytes: number): boolean => bytes > 0 && bytes < totalmem()

/**
 * True if a memory limit was set for this process, so that it may fill it. The limit of a parent cgroup may be shared
 * with other programs, as that of all pods of a host is.
 */
export const hasOwnLimit = (statedBytes: number): boolean => statedBytes > 0 || isLimit(process.constrainedMemory())

/**
 * Returns the memory limit of this process's container or systemd unit in bytes, or undefined if there is none.
 * `statedBytes` is the option `--memory-limit`. The lowest limit applies.
 */
export const containerLimit = (statedBytes = 0): number | undefined => {
  const found = [process.constrainedMemory(), ...listCgroupLimits()].filter(isLimit)
  const limits = statedBytes > 0 ? [...found, Math.min(statedBytes, totalmem())] : found
  return limits.length > 0 ? Math.min(...limits) : undefined
}

/** Returns how many files this process may open, or Infinity if the system does not say. */
export const openFilesLimit = (): number =>
  Number(/^Max open files +(\d+)/m.exec(tryRead('/proc/self/limits'))?.[1] ?? Number.POSITIVE_INFINITY)

/** The environment variable by which `carillon cluster` tells its nodes how many share the memory. Not public. */
export const localNodesVariable = '_CARILLON_LOCAL_NODES'

/** Returns this process's equal part of the machine or container, if its node has `processes` processes. */
export const processMemory = (statedBytes: number, processes = 1): ProcessMemory => {
  const nodes = Number(process.env[localNodesVariable]) || 1
  return { heapBytes: oldSpaceBytes(), totalBytes: (containerLimit(statedBytes) ?? totalmem()) / nodes / processes }
}
