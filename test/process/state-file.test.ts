// `--state-file` with signals, workers and the commands.
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { run } from '../support/cli.js'
import { ClusterCommand, startProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { scratchFolder } from '../support/scratch-folder.js'
import { agreed, joinList, secret, startNode } from '../support/test-nodes.js'

const jwtSecret = 'k'.repeat(32)
const admin = await signToken({ sub: 'ops', admin: true }, jwtSecret)
const revoke = (url: string, ...args: string[]) =>
  run(['revoke', ...args, '--server', url], '', { CARILLON_TOKEN: admin })

test('a ban survives SIGKILL as soon as a worker has confirmed it', async (t) => {
  const folder = t.testdir({ jwtSecret })
  const file = join(folder, 'state')
  const flags = ['--name', 'a', '--auth', 'jwt', '--jwt-secret-file', join(folder, 'jwtSecret'), '--state-file', file]
  const first = await startProcess(t, [...flags, '--workers', '1'])
  await first.answers('/readyz', 200)
  const { text } = await askAnew(first.port, '/main/bus/revoke', { user: 'eve', ban: 'forever' }, admin)
  await first.cli.kill()
  t.strictSame(JSON.parse(text), { answered: ['a', 'a worker 1'], missing: [], saved: ['a'], unsaved: [] })
  const second = await startProcess(t, flags)
  await second.answers('/readyz', 200)
  t.match(await second.tryPublish(await signToken({ sub: 'eve', publish: '*' }, jwtSecret)), { text: /banned/ })
  await second.cli.kill()
  writeFileSync(file, 'other content')
  t.match(await (await startProcess(t, flags)).cli.ended, { code: 2, stderr: /state file .* is damaged/ })
  t.equal(readFileSync(file, 'utf8'), 'other content')
})

test('revoke names the nodes that have no state file, and those that could not save', async (t) => {
  const folder = scratchFolder()
  const access = { auth: 'jwt', jwtSecret, secret } as const
  const a = await startNode(t, { ...access, name: 'a' })
  t.match(await revoke(a.url, 'eve', '--ban', 'forever'), {
    code: 1,
    stderr: /not saved to disk by a\b.*--state-file/,
  })
  const joining = ['b', 'c'].map((name) =>
    startNode(t, { ...access, name, join: joinList(a), stateFile: join(folder, name) }),
  )
  const [b, c] = await Promise.all(joining)
  await agreed([a, ...(await Promise.all(joining))])
  await c?.stateFile?.flush()
  rmSync(join(folder, 'c'))
  mkdirSync(join(folder, 'c'))
  const ended = await revoke(a.url, 'bob', '--ban', 'forever')
  t.match(ended, { code: 1, stdout: /Confirmed by a, b, c/, stderr: /^carillon: not saved to disk by a, c\b/ })
  t.match(readFileSync(join(folder, 'b'), 'latin1'), /eve.*bob/s)
  t.ok(b?.ready && c?.ready)
})

test('carillon cluster gives each node a file, and nothing is missing after SIGTERM', async (t) => {
  const folder = scratchFolder()
  const flags = ['--state-file', join(folder, 'state'), '--channel-retention', 'v=newest:1d']
  const first = await ClusterCommand.start(t, 2, undefined, flags)
  const writer = connect({ servers: first.urls, onError: () => {} })
  await writer.publish('v', { n: 1 })
  first.cli.process.kill('SIGTERM')
  await Promise.all([writer.close(), first.ended()])
  t.strictSame(readdirSync(folder).sort().join(' '), 'state.node-1 state.node-1.lock state.node-2 state.node-2.lock')
  const reader = connect({ servers: (await ClusterCommand.start(t, 2, undefined, flags)).urls, onError: () => {} })
  const { messages } = await reader.history('v', { from: 'last' }).finally(() => reader.close())
  t.match(messages, [{ message: { n: 1 } }])
})
