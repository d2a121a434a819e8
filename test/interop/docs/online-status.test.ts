// The examples of docs/guides/online-status.md and of the Python guide, through a crash of the only node.
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { Cli } from '../../support/cli.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { backendClaims, clientOf, connectUser, jwtSecret, untilUserIs } from '../../support/occupancy.js'
import { fromRoot } from '../../support/paths.js'
import { until, waitLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith, toJavaScript } from './project.js'

const block = (text: string): string => blockWith('docs/guides/online-status.md', text)

const files = {
  'carillon.toml': block('track-users'),
  // A busy machine must not look like an outage. outage.test.ts runs both recipes with their own timeouts.
  'recipes.js': toJavaScript(readExample('online-status/notify.ts') + readExample('online-status/feeds.ts')).replace(
    /timeoutMs: \w+/g,
    `timeoutMs: ${waitLimitMs}`,
  ),
  'email.js': 'export const emails = []\nexport const sendEmail = (to) => emails.push(to)',
  'bus.py': `import os, carillon
bus = carillon.Client(os.environ['CARILLON_SERVER'], token=os.environ['CARILLON_TOKEN'])`,
  'blocking.py': blockWith('docs/guides/python.md', 'watch_users'),
  'with_asyncio.py': `import asyncio, os, carillon.aio
async def main():
    bus = carillon.aio.AsyncClient(os.environ['CARILLON_SERVER'], token=os.environ['CARILLON_TOKEN'])
    print((await bus.occupancy(users=42)).users[42])
    async with bus.watch_channels('feed:e*') as watcher:
        async for event in watcher:
            print(event.name, event.type, flush=True)
asyncio.run(main())`,
}

test('the examples of online status work, and notice who has left during an outage', async (t) => {
  const folder = projectWith(t, files)
  const flags = ['--auth', 'jwt', '--config', join(folder, 'carillon.toml'), '--presence-timeout', '6']
  // The restarted node reports a gap for an old cursor only after its suspect timeout.
  const cluster = await ProcessCluster.launch(1, [...flags, ...suspectFlags], [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  const { notify, runFeeds } = await import(join(folder, 'recipes.js'))
  const { emails } = await import(join(folder, 'email.js'))
  const backend = clientOf(t, cluster.urls, backendClaims)
  const quoted: string[] = []
  void runFeeds(backend, (channel: string) => ({ n: quoted.push(channel) }))
  const user = await connectUser(t, cluster.urls, '42')
  await new Promise((resolve) => user.subscribe('feed:eur', resolve))
  await untilUserIs(backend, '43', 'offline')
  for (const id of ['42', '43']) await notify(backend, id, 'Hello')
  t.strictSame(emails, ['43'])

  const access = { CARILLON_SERVER: cluster.urls.join(), CARILLON_TOKEN: await signToken(backendClaims, jwtSecret) }
  const command = block('carillon occupancy').trim().split(' ').slice(1)
  t.match(await new Cli(command, access).ended, { stdout: '{"channels":{"feed:eur":1},"users":{"42":"online"}}' })
  t.match(await new Cli(command.slice(0, -1), access).ended, { stdout: /feed:eur +1\n[\s\S]*42 +online/ })
  const outputs = ['blocking.py', 'with_asyncio.py'].map((file) => {
    const env = { ...access, PYTHONPATH: fromRoot('src/sdk/python'), PYTHONDONTWRITEBYTECODE: '1' }
    const child = spawn(requirePackage('python3'), [join(folder, file)], { env, stdio: ['ignore', 'pipe', 'inherit'] })
    t.teardown(() => child.kill('SIGKILL'))
    const lines: string[] = []
    createInterface(child.stdout).on('line', (line) => lines.push(line))
    return lines
  })
  await until('the present state', () => outputs.every(({ length }) => length === 2))

  await cluster.nodes[0]?.kill()
  await user.close()
  cluster.nodes[0]?.start()
  await until('the missed change', () => outputs.every(({ length }) => length === 3))
  t.strictSame(outputs, [
    ['1 online', '42 online', '42 offline'],
    ['online', 'feed:eur occupied', 'feed:eur vacated'],
  ])
  await connectUser(t, cluster.urls, 'usd')
  await until('only the new feed runs', () => quoted.slice(-3).every((channel) => channel === 'feed:usd'))
})
