// Where a process finds its memory limit.
import { test } from 'tap'
import { containerLimit, listCgroupLimits } from '../../../../src/server/node/process-memory.js'

const mib = 2 ** 20

const limitsWith = (files: Readonly<Record<string, string>>) => listCgroupLimits((path) => files[path] ?? '')

test('the limits of the parents of a cgroup count', (t) => {
  const v2 = {
    '/proc/self/cgroup': '0::/apps.slice/push.slice/carillon.service\n',
    '/sys/fs/cgroup/apps.slice/push.slice/carillon.service/memory.max': 'max\n',
    '/sys/fs/cgroup/apps.slice/push.slice/memory.high': '300\n',
    '/sys/fs/cgroup/apps.slice/memory.max': '200\n',
    '/sys/fs/cgroup/other.slice/memory.max': '100\n',
  }
  t.strictSame(limitsWith(v2), [300, 200])

  // A container without a cgroup namespace has its own cgroup mounted as the root.
  const v1 = {
    '/proc/self/cgroup': '5:cpu,cpuacct:/other\n4:memory:/task/container\n0::/\n',
    '/sys/fs/cgroup/memory/memory.stat': 'cache 1\nhierarchical_memory_limit 400\nhierarchical_memsw_limit 9\n',
  }
  t.strictSame(limitsWith(v1), [400])
  t.strictSame(limitsWith({}), [], 'another system than Linux')
  t.end()
})

test('a stated limit applies, unless the cgroup has a lower one', (t) => {
  t.capture(process, 'constrainedMemory', () => 128 * mib)
  t.equal(containerLimit(), 128 * mib)
  t.equal(containerLimit(64 * mib), 64 * mib)
  t.equal(containerLimit(256 * mib), 128 * mib)
  t.end()
})
