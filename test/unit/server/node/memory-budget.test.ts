import { readFileSync } from 'node:fs'
import { test } from 'tap'
import { parse } from 'yaml'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import { wasteShare } from '../../../../src/core/log/arena.js'
import { recordOverhead } from '../../../../src/core/log/block.js'
import { typicalRowBytes } from '../../../../src/core/log/record-store.js'
import { costs, Usage } from '../../../../src/core/memory/usage.js'
import type { CoreMemory } from '../../../../src/core/status.js'
import { limitsFor } from '../../../../src/server/config/limits.js'
import { defaults, type Options } from '../../../../src/server/config/options.js'
import { connectionCosts } from '../../../../src/server/http/connections/memory.js'
import { type BudgetOptions, MemoryBudget, type PortMemory } from '../../../../src/server/node/memory-budget.js'
import { compare } from '../../../support/compare.js'

const mib = 2 ** 20

const budgetOf = (gib: number, options: Partial<Options> = {}, more: Partial<BudgetOptions> = {}): MemoryBudget => {
  const memory = { heapBytes: gib * 2 ** 29, totalBytes: gib * 2 ** 30, retainsAll: !options.retentionBytes }
  const automatic = { streaming: !options.maxStreamingConnections, connections: !options.maxConnections }
  const given = { ...memory, automatic, hasMemoryLimit: true, ...more }
  return new MemoryBudget(limitsFor({ ...defaults, ...options }), given)
}

const empty = {
  retainedBytes: 0,
  tableBytes: 0,
  contentBytes: 0,
  clientBytes: 0,
  heavySubscriberBytes: 0,
  heavyPublisherBytes: 0,
}

type Used = Partial<CoreMemory & PortMemory>

/** Returns the retention budget of a node with this use of memory. All numbers are MiB. */
const fitWith = (used: Used, budget = budgetOf(1)): { limit: number; reclaimed: number } => {
  const given = Object.fromEntries(Object.entries(used).map(([name, count]) => [name, count * mib]))
  const port = { userBytes: 0, transitBytes: 0, ...given }
  const { bytes, reclaimedBytes } = budget.computeRetention({ ...empty, ...given }, port)
  return { limit: Math.floor(bytes / mib), reclaimed: Math.round(reclaimedBytes / mib) }
}

const limitWith = (used: Used, budget?: MemoryBudget): number => fitWith(used, budget).limit

test('retention yields to users and channels, but not to requests in transit or one heavy user', (t) => {
  const all = limitWith({})
  t.equal(limitWith({ userBytes: 60, clientBytes: 40 }), all - 100)
  t.equal(limitWith({ transitBytes: 60, clientBytes: 50, heavySubscriberBytes: 50 }), all)
  compare(t, limitWith({ clientBytes: 150, heavySubscriberBytes: 150 }), '<', all, 'several heavy users count')
  t.end()
})

test('beyond its fixed share, a heavy publisher keeps only the memory that messages leave free', (t) => {
  const all = limitWith({})
  const eve = { clientBytes: 100, heavyPublisherBytes: 100 }
  const beside = (retainedBytes: number) => fitWith({ ...eve, retainedBytes, contentBytes: retainedBytes })
  t.strictSame(beside(all - 200), { limit: all, reclaimed: 0 })
  t.strictSame(beside(all - 30), { limit: all, reclaimed: 48 })
  t.strictSame(beside(all + 30), { limit: all, reclaimed: 78 }, 'it keeps its share of 22 MiB')
  t.end()
})

test('all users and the largest record tables leave room for 256 MiB of messages', (t) => {
  for (const hasTls of [false, true]) {
    for (const gib of [1, 1.5, 2, 3, 4]) {
      const budget = budgetOf(gib, {}, { hasTls })
      const { core, http } = budget.limits
      const used = {
        userBytes: (http.maxStreamingConnections * connectionCosts[hasTls ? 'tls' : 'plain']) / mib,
        clientBytes: (http.maxStreamingConnections * (costs.subscriber + costs.channel)) / mib,
        tableBytes: (core.maxMessages * typicalRowBytes) / mib,
        retainedBytes: 256,
        contentBytes: 256 * (1 + wasteShare),
      }
      compare(t, limitWith(used, budget), '>=', 256, `${gib} GiB ${hasTls ? 'with' : 'without'} TLS`)
    }
  }
  t.end()
})

test('all quotas of the core fit into the heap when they are full together', (t) => {
  for (const gib of [0.25, 0.5, 1, 2, 8]) {
    const { core } = budgetOf(gib).limits
    const { dedupQuotas, markers, revocations } = new Usage(core)
    const quotaBytes = {
      channelsSubscribersAndMessages: core.maxMemory,
      dedupKeys: (dedupQuotas.keys.max + dedupQuotas.producers.max) * costs.keyHeap,
      ephemeralMessages: core.maxMemory * (2 * ephemeralLimits.memoryShare + ephemeralLimits.valuesShare),
      purges: markers.max * (costs.channel + recordOverhead),
      revocations: revocations.quota.max * costs.revocation,
    }
    const sum = Object.values(quotaBytes).reduce((a, b) => a + b)
    t.comment(`${gib} GiB: ${Math.round((100 * sum) / (gib * 2 ** 29))} % of the heap`)
    compare(t, sum, '<=', gib * 2 ** 29, `${gib} GiB`)
  }
  t.end()
})

test('the first 256 MiB of messages yield only if the container would overflow', (t) => {
  t.equal(limitWith({ userBytes: 380 }), 256)
  compare(t, limitWith({ userBytes: 380, transitBytes: 60 }), '<', 256)
  t.equal(limitWith({ userBytes: 1000 }), defaults.maxBatchBytes / mib, 'one batch is always retained')
  t.end()
})

test('unused space between messages counts, and record tables count at their peak', (t) => {
  const budget = budgetOf(1)
  const all = limitWith({ retainedBytes: 300, tableBytes: 100, contentBytes: 190 }, budget)
  t.equal(all, limitWith({}))
  t.equal(limitWith({ retainedBytes: 300, tableBytes: 1, contentBytes: 320 }, budget), all - 120)
  t.end()
})

test('a given --retention-bytes is an upper bound, and last values do not follow the container', (t) => {
  t.equal(limitWith({}, budgetOf(1, { retentionBytes: 2 * mib })), 2)
  t.equal(budgetOf(8).limits.core.maxLastValueBytes, 256 * mib)
  t.equal(budgetOf(8, { retentionBytes: 400 * mib }).limits.core.maxLastValueBytes, 400 * mib)
  t.end()
})

test('limits are lowered to the memory of the process, and the log says so', (t) => {
  t.has(budgetOf(1).limits.http, { maxConnections: 48_000, maxStreamingConnections: 12_000 })
  const { limits, reports } = budgetOf(0.5, { retentionBytes: 1024 * mib, maxConnections: 48_000 })
  compare(t, limits.http.maxConnectionsPerAddress, '<', limits.http.maxConnections / 2)
  t.match(JSON.stringify(reports), /limits_exceed_memory.*retentionBytes.*maxConnections.*capacity/)
  t.end()
})

test('unless they are set, the limits on connections follow the memory and the open files', (t) => {
  const limitsOf = ({ limits: { http } }: MemoryBudget) => [http.maxStreamingConnections, http.maxConnections]
  t.strictSame(limitsOf(budgetOf(4)), [48_000, 84_000])
  t.strictSame(limitsOf(budgetOf(4, {}, { hasMemoryLimit: false })), [12_000, 48_000])
  t.strictSame(limitsOf(budgetOf(4, { maxStreamingConnections: 100 })), [100, 48_000])
  t.strictSame(limitsOf(budgetOf(4, { maxStreamingConnections: 60_000 })), [60_000, 96_000])
  t.strictSame(limitsOf(budgetOf(4, { maxConnections: 100 })), [48_000, 100])
  t.strictSame(limitsOf(budgetOf(4, {}, { openFiles: 11_024 })), [9000, 10_000])
  t.strictSame(limitsOf(budgetOf(4, {}, { openFiles: 400 })), [270, 300])
  t.equal(budgetOf(8).limits.core.maxSubscribers, 132_000)

  const loweredOf = (options: Partial<Options>) => JSON.stringify(budgetOf(4, options, { openFiles: 4096 }).reports)
  t.notMatch(loweredOf({}), 'maxConnections')
  t.match(loweredOf({ maxConnections: 5000 }), 'maxConnections: 5000 to 3072')
  t.end()
})

test('socket buffers get a fixed share, and half of the shared memory that is free', (t) => {
  const budget = budgetOf(1)
  const spareMib = (retainedBytes: number): number => {
    const core = { ...empty, retainedBytes, contentBytes: retainedBytes }
    return Math.floor(budget.computeRetention(core, { userBytes: 0, transitBytes: 0 }).spareSocketBytes / mib)
  }
  t.equal(Math.floor(budget.limits.http.maxSocketBufferBytes / mib), 51)
  t.equal(spareMib(0), Math.floor(limitWith({}) / 2))
  t.equal(spareMib(600 * mib), 0)
  t.end()
})

test('a small connection limit per address is unchanged, and a large one shrinks with the total limit', (t) => {
  const fit = (maxConnectionsPerAddress: number) =>
    budgetOf(0.25, { maxConnections: 100_000, maxConnectionsPerAddress }).limits.http
  t.equal(fit(100).maxConnectionsPerAddress, 100)
  const { maxConnectionsPerAddress, maxConnections } = fit(100_000)
  t.equal(maxConnectionsPerAddress, maxConnections)
  t.end()
})

test('the capacity names the setting that limits each figure', (t) => {
  const many = { maxStreamingConnections: 100_000, maxConnections: 48_000 }
  const cases = [
    [budgetOf(1), '--max-streaming-connections', 'the memory limit'],
    [budgetOf(1, { retentionBytes: 2048 * mib }, { hasTls: true }), 'the memory limit', 'the memory limit'],
    [budgetOf(4, many, { retainsAll: false }), '--max-connections', '--retention-bytes'],
    [budgetOf(1, {}, { openFiles: 4096 }), 'the limit of open files', 'the memory limit'],
    [budgetOf(4, { maxMemory: 16 * mib }), '--max-memory', '--max-memory'],
    [budgetOf(4, many, { heapBytes: 128 * mib }), 'the heap size', 'the heap size'],
  ] as const
  for (const [{ capacity }, raise_users, raise_messages] of cases) t.match(capacity, { raise_users, raise_messages })
  t.end()
})

test('the sizing guide has the figures that a node logs', (t) => {
  const guide = readFileSync('docs/operations/sizing.md', 'utf8')
  const format = (count: number, unit: number): string => (Math.floor(count / unit) * unit).toLocaleString('en-US')
  for (const hasTls of [false, true]) {
    for (const gib of [0.5, 1, 2, 3, 4]) {
      const { capacity, limits } = budgetOf(gib, {}, { hasTls })
      const messages = [capacity.messages, capacity.messages_with_all_users].map((count) => format(count, 10_000))
      const shared = `${format(limits.core.retentionBytes / mib, 10)} MiB`
      const row = [`${gib} GiB`, hasTls ? 'yes' : 'no', shared, format(capacity.users, 100), ...messages].join(' | ')
      t.ok(guide.includes(`| ${row} |`), row)
    }
  }
  t.end()
})

test('the open files that the sizing guide asks for suffice for its users', (t) => {
  const guide = readFileSync('docs/operations/sizing.md', 'utf8')
  const [, perUser = '0', reserve = '0'] = /([\d.]+) open files for each connection, plus ([\d,]+)/.exec(guide) ?? []
  for (const gib of [0.5, 1, 2, 3, 4]) {
    const { users } = budgetOf(gib).capacity
    const openFiles = users * Number(perUser) + Number(reserve.replace(',', ''))
    t.equal(budgetOf(gib, {}, { openFiles }).capacity.users, users, `${gib} GiB`)
  }
  t.end()
})

test('the chart and the Compose files have memory for the users that the sizing guide promises', (t) => {
  const read = (path: string) => parse(readFileSync(path, 'utf8'))
  const usersOf = (limit: string, hasTls: boolean): number =>
    budgetOf(Number(/^(\d+)(g|Gi)$/.exec(limit)?.[1]), {}, { hasTls }).capacity.users
  compare(t, usersOf(read('docs/deploy/helm/values.yaml').resources.limits.memory, true), '>=', 10_800)
  for (const path of ['compose.yaml', 'docs/deploy/compose.jetstream.yaml'])
    t.equal(usersOf(read(path)['x-node'].mem_limit, false), 10_800, path)
  t.end()
})
