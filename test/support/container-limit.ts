// Loaded into a node with `--import`. It makes the node believe that its container has a memory limit. The real cgroups
// are hidden. `CARILLON_TEST_PARENT_MIB` is the limit of its cgroup's parent.
import files from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'

const simulated = new Map([
  ['/proc/self/cgroup', '0::/simulated/node\n'],
  ['/sys/fs/cgroup/simulated/memory.max', `${Number(process.env['CARILLON_TEST_PARENT_MIB']) * 2 ** 20}\n`],
  ['/sys/fs/cgroup/memory.max', 'max\n'],
  ['/sys/fs/cgroup/memory.high', 'max\n'],
])

const { readFileSync } = files
const read = (...args: Parameters<typeof readFileSync>) => simulated.get(String(args[0])) ?? readFileSync(...args)
files.readFileSync = read as typeof readFileSync
syncBuiltinESMExports()
process.constrainedMemory = () => Number(process.env['CARILLON_TEST_CONTAINER_MIB']) * 2 ** 20
