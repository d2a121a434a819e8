import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import tap, { type Test, test } from 'tap'
import { connect } from '../../../src/client/index.js'
import { TestProcesses } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { ask } from '../../support/request.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { blockWith } from './markdown.js'

// The recipe "The user went offline" in both languages. `CARILLON_OFFLINE_USERS=100000` runs it at its full size.

tap.setTimeout(1_200_000)

/** More than `last` reads of a pattern. */
const users = Number(process.env['CARILLON_OFFLINE_USERS'] ?? 11_000)
const waitLimitMs = 300_000

/** Each backend keeps its store in memory, and prints the changes. */
const programs = (url: string) => ({
  'offline.mjs': `${blockWith('docs/guides/presence.md', 'trackUsers')}
    import { connect } from '${fromRoot('dist/src/client/index.js')}'
    const online = new Set(['stale'])
    const set = (id, isOnline) => {
      if (online.has(id) !== isOnline) console.log((isOnline ? '+' : '-') + id)
      online[isOnline ? 'add' : 'delete'](id)
    }
    const { signal } = new AbortController()
    await trackUsers(connect({ servers: ['${url}'] }), { online: () => [...online], set }, { signal, checkMs: 5000 })`,
  'offline.py': `${blockWith('docs/guides/python.md', 'track_users')}
import carillon
class Store:
    users = {'stale'}
    def online(self):
        return self.users
    def set(self, user, is_online):
        if (user in self.users) != is_online:
            print(('+' if is_online else '-') + user, flush=True)
        (self.users.add if is_online else self.users.discard)(user)
track_users(carillon.Client('${url}'), Store(), 5)`,
})

const startBackend = (t: Test, program: string, file: string) => {
  const env = { ...process.env, PYTHONPATH: fromRoot('src/python'), PYTHONDONTWRITEBYTECODE: '1' }
  const child = spawn(program, [file], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  t.teardown(() => child.kill('SIGKILL'))
  const [online, leaves] = [new Set(['stale']), [] as string[]]
  createInterface(child.stdout).on('line', (line) => {
    const id = line.slice(1)
    if (line.startsWith('+')) online.add(id)
    else if (online.delete(id)) leaves.push(id)
  })
  return { online, leaves }
}

test('a backend learns of every user who goes offline, also while all nodes are down', async (t) => {
  const cluster = await TestProcesses.launch(1, ['--max-memory', '1GiB'])
  t.teardown(() => cluster.stop())
  const [url = ''] = cluster.urls
  const folder = t.testdir(programs(url))
  const backends = [
    startBackend(t, process.execPath, join(folder, 'offline.mjs')),
    startBackend(t, requirePackage('python3'), join(folder, 'offline.py')),
  ]
  const all = (what: string, holds: (backend: (typeof backends)[number]) => boolean) =>
    until(what, () => backends.every(holds), waitLimitMs)
  await all('a user who left before the backend started', ({ leaves }) => leaves.includes('stale'))

  // One poll keeps a thousand users present. The recipe looks only at the names of the rooms.
  let present = users
  const renew = async (): Promise<void> => {
    for (let first = 0; first < present; first += 1000) {
      const channels = Array.from({ length: Math.min(1000, present - first) }, (_, i) => `presence:user:${first + i}`)
      await ask(url, 'POST', '/main/bus/poll', { channels, member: 'user', timeout: 0, limit: 1 }, 30_000).catch(
        () => {},
      )
    }
  }
  const renewing = setInterval(renew, 15_000)
  t.teardown(() => clearInterval(renewing))
  await renew()
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  const ann = bus.presence('user:ann', { member: 'ann' })
  await all('everyone is online', ({ online }) => online.size === users + 1)
  await ann.close()
  await all('Ann is offline', ({ leaves }) => leaves.includes('ann'))
  for (const { leaves } of backends) t.strictSame(leaves, ['stale', 'ann'])

  present -= 1500
  await cluster.nodes[0]?.kill()
  await cluster.nodes[0]?.start()
  await cluster.joined()
  await renew()
  const isRight = (online: ReadonlySet<string>): boolean =>
    online.size === present && [...online].every((id) => Number(id) < present)
  await all('exactly those who have returned are online', ({ online }) => isRight(online))
  t.pass(`${users} users`)
  t.comment(`users who returned too late for the second check: ${backends.map(({ leaves }) => leaves.length - 1502)}`)
})
