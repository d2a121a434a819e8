// Measures how many live cursors three nodes carry. docs/guides/live-cursors.md quotes the results, from Node.js 26.
//
// The users (cursor-users.ts) run the guide's sender on the same machine as the nodes, so the limit that they find is
// that of the machine. Each step therefore also reports the CPU time of the nodes alone.
import { join } from 'node:path'
import { test } from 'tap'
import { blockWith } from '../interop/docs/markdown.js'
import { projectWith, toJavaScript } from '../interop/docs/project.js'
import { run } from '../support/cli.js'
import { jwtSecret, secrets } from '../support/kinds-of-nodes.js'
import { ProcessCluster } from '../support/node-processes.js'
import type { Plan } from './cursor-users.js'

const printed = (text: string): string => blockWith('docs/guides/live-cursors.md', text)

for (const boardSize of [5, 20, 50]) {
  test(`boards of ${boardSize} users, on Node.js ${process.version}`, async (t) => {
    const folder = projectWith(t, {
      'carillon.toml': printed('publish-rate'),
      'sender.js': toJavaScript(printed('export function createCursorSender')),
    })
    const flags = ['--auth', 'jwt', '--quorum', '2', '--config', join(folder, 'carillon.toml')]
    const cluster = await ProcessCluster.launch(3, flags, [], secrets)
    t.teardown(() => cluster.stop())

    const nodes = cluster.nodes.map(({ url, pid }) => ({ url, pid }))
    const plan: Plan = { nodes, jwtSecret, sender: join(folder, 'sender.js'), boardSize }
    const { code, stdout, stderr } = await run([JSON.stringify(plan)], '', {}, 'test/measure/cursor-users.ts')
    for (const line of stdout.trim().split('\n')) t.comment(line)
    t.equal(code, 0, 'the users have run', { stderr })
  })
}
