// The capacity of docs/examples/co-editing: typists run its `syncDocument` against each of its backends. This prints
// how long a keystroke takes to reach the other typists, and the CPU time of the backend, PostgreSQL and the nodes.
import { randomUUID } from 'node:crypto'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { transformSync } from 'esbuild'
import tap, { test } from 'tap'
import { readProcess } from '../../bench/usage.js'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { createBackend, createProject, languages } from '../interop/docs/co-editing-backend.js'
import { startServices } from '../interop/docs/database-app.js'
import { readExample } from '../interop/docs/markdown.js'
import { cpuMsOf } from '../support/cpu-share.js'
import { jwtSecret } from '../support/kinds-of-nodes.js'
import { until } from '../support/until.js'

const typistCounts = (process.env['CARILLON_TYPISTS'] ?? '25,50,100,200').split(',').map(Number)
const typistsPerDocument = 5
const keystrokeMs = 200
const warmUpMs = 5000
const measuredMs = 20_000

const services = await startServices(tap, readExample('co-editing/schema.sql'))
const { cluster, db, setRole } = services
const folder = createProject(tap, {})
const backend = await createBackend(folder, services)

const requirePackage = createRequire(join(folder, 'server.js'))
const Y = requirePackage('yjs')
const { code } = transformSync(readExample('co-editing/sync-document.ts'), { loader: 'ts', format: 'cjs' })

/** Node.js has no IndexedDB, which costs the servers nothing. */
const withoutIndexedDb = {
  openDB: () => Promise.resolve({ transaction: () => ({ objectStore: () => ({ put: () => {} }) }) }),
  createIDBKeyRangeBound: () => {},
  getAllKeysValues: () => [],
  rtop: () => {},
  del: () => {},
}

/** Returns the example's `syncDocument`, with the globals of this user's tab. */
const loadSyncDocument = (user: string) => {
  const module = { exports: {} as { syncDocument(...args: unknown[]): Promise<void> } }
  const globals = {
    module,
    require: (name: string) => (name === 'lib0/indexeddb' ? withoutIndexedDb : requirePackage(name)),
    fetch: (path: string, init: RequestInit) =>
      fetch(backend.url + path, { ...init, headers: { ...init.headers, cookie: `user=${user}` } }),
    addEventListener: () => {},
    removeEventListener: () => {},
  }
  new Function(...Object.keys(globals), code)(...Object.values(globals))
  return module.exports.syncDocument
}

/** When each keystroke was typed, by the Yjs client and its clock. */
const typedAt = new Map<number, number[]>()
let latencies: number[] = []

const openTypist = async (id: string) => {
  const userId = randomUUID()
  await setRole(userId, id, 'editor')
  const token = await signToken({ sub: userId, subscribe: `doc:${id}:*` }, jwtSecret)
  const bus = connect({ servers: cluster.urls, token })
  const doc = new Y.Doc()
  const text = doc.getText('content')
  const times: number[] = []
  typedAt.set(doc.clientID, times)

  type Clocks = ReadonlyMap<number, number>
  doc.on('afterTransaction', (transaction: { local: boolean; beforeState: Clocks; afterState: Clocks }) => {
    if (transaction.local) return
    for (const [client, end] of transaction.afterState) {
      const arrived = typedAt.get(client)?.slice(transaction.beforeState.get(client) ?? 0, end) ?? []
      for (const time of arrived) latencies.push(performance.now() - time)
    }
  })

  // Otherwise all typists would send their requests at the same moment.
  await sleep(1000 * Math.random())
  let status = 'loading'
  const synced = loadSyncDocument(userId)(bus, doc, { id, userId, canEdit: true }, (next: string) => {
    status = next
  })
  await until('the document has loaded', () => status === 'saved')

  return {
    id,
    text,
    times,
    /** Types at a random place, and moves on after about 50 keystrokes. */
    async typeUntil(endMs: number): Promise<void> {
      let index = 0
      while (performance.now() < endMs) {
        if (Math.random() < 1 / 50) index = Math.floor(text.length * Math.random())
        times.push(performance.now())
        text.insert(index++, 'x')
        await sleep(keystrokeMs * (0.5 + Math.random()))
      }
    },
    async close(): Promise<void> {
      doc.destroy()
      await synced
      await bus.close()
    },
  }
}

/** Returns the CPU time of each part so far in milliseconds, and the number of stored updates. */
const readCounters = async () => {
  const sum = (pids: readonly number[]): number => pids.reduce((total, pid) => total + cpuMsOf(pid), 0)
  const sessions = await db.query("SELECT pid FROM pg_stat_activity WHERE backend_type <> 'autovacuum worker'")
  const versions = await db.query('SELECT coalesce(sum(version), 0)::int AS updates FROM doc_versions')
  return {
    // The Python backend has worker processes.
    backend: readProcess(backend.pid())?.cpuMs ?? Number.NaN,
    PostgreSQL: sum(sessions.rows.map(({ pid }) => pid)),
    nodes: sum(cluster.nodes.map(({ pid }) => pid)),
    typists: cpuMsOf(process.pid),
    updates: versions.rows[0].updates as number,
  }
}

for (const language of languages) {
  for (const count of typistCounts) {
    test(`${count} typists with the backend in ${language}`, async (t) => {
      await backend.restart(language)
      const ids = Array.from({ length: count / typistsPerDocument }, () => randomUUID())
      const typists = await Promise.all(ids.flatMap((id) => Array(typistsPerDocument).fill(id)).map(openTypist))
      t.teardown(() => Promise.all(typists.map((typist) => typist.close())))

      const endMs = performance.now() + warmUpMs + measuredMs
      const typing = Promise.all(typists.map((typist) => typist.typeUntil(endMs)))
      await sleep(warmUpMs)
      latencies = []
      const before = await readCounters()
      await typing
      const after = await readCounters()

      for (const id of ids) {
        const members = typists.filter((typist) => typist.id === id)
        const typed = members.reduce((total, { times }) => total + times.length, 0)
        await until('every keystroke has arrived', () => members.every(({ text }) => text.length === typed))
      }
      t.pass('every keystroke has arrived')

      latencies.sort((a, b) => a - b)
      const percentile = (share: number) => latencies[Math.floor(share * latencies.length)]?.toFixed(0)
      const perMs = (name: keyof typeof after): number => (after[name] - before[name]) / measuredMs
      const parts = ['backend', 'PostgreSQL', 'nodes', 'typists'] as const
      t.comment(
        `${(1000 * perMs('updates')).toFixed(0)} updates/s, p50 ${percentile(0.5)} ms, p99 ${percentile(0.99)} ms`,
      )
      t.comment(`cores: ${parts.map((name) => `${name} ${perMs(name).toFixed(2)}`).join(', ')}`)
    })
  }
}
