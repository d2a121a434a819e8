import { spawn } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'tap'
import { mint, secret } from '../../../support/auth-server.js'
import { run } from '../../../support/cli.js'
import { freePort, host } from '../../../support/free-port.js'
import { carillon as command, fromRoot } from '../../../support/paths.js'
import { seed } from '../../../support/seed.js'
import { startNode } from '../../../support/test-nodes.js'
import { Story } from '../../../unit/tools/verify/story.js'

const plantedVerify = fromRoot('dist/test/process/tools/verify/planted-verify.js')

interface Ended {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

/** Runs a bundled program. It gets Ctrl-C once standard error contains `interruptAt`. */
const start = (args: readonly string[], interruptAt?: RegExp): Promise<Ended> =>
  new Promise((resolve) => {
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] })
    let stdout = ''
    let stderr = ''
    let isInterrupted = false
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      stdout += text
    })
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderr += text
      if (isInterrupted || !interruptAt?.test(stderr)) return
      isInterrupted = true
      child.kill('SIGINT')
    })
    child.once('close', (code) => resolve({ code, stdout, stderr }))
  })

test('nodes that break a rule give status 1, with evidence', async (t) => {
  const { code, stdout, stderr } = await start([plantedVerify, 'renaming', '{"faults":["kill"],"duration":3}'])
  t.equal(code, 1, stderr)
  t.match(stdout, /^id mismatch +[1-9]/m)
  t.match(stdout, /^- p\d-\d+ has the ids .*\n( {4}.*\n)* {4}.* publishes p\d-\d+ to verify-.* at node-\d via /m)
  t.match(stderr, /id mismatch/)
})

test('the guarantees hold with observers while processes are killed', async (t) => {
  const args = ['--observers', '2', '--faults', 'kill', '--duration', '4', '--seed', `${seed}`]
  const { code, stdout, stderr } = await start([command, 'verify', ...args])
  t.equal(code, 0, stdout + stderr)
})

test('an interrupted run ends with status 130 and a verdict so far', async (t) => {
  const args = [command, 'verify', '--nodes', '1', '--duration', '600', '--seed', `${seed}`, '--json']
  const { code, stdout, stderr } = await start(args, /running .* [1-9]\d* published/)
  t.equal(code, 130, stderr)
  t.match(JSON.parse(stdout), { ok: true, complete: false })
  t.match(stderr, /interruption/)
})

test('--server checks a running cluster without disturbing its users', async (t) => {
  // Without the permission to read the nodes' status.
  const token = await mint({ publish: ['verify-*'], subscribe: ['verify-*'] })
  const node = await startNode(t, { name: 'solo', auth: 'jwt', jwtSecret: secret })
  const brief = ['--duration', '1', '--publishers', '2', '--subscribers', '2', '--seed', '5']
  const { code, stdout, stderr } = await run(['verify', '--server', node.url, ...brief], '', {
    CARILLON_TOKEN: token,
  })
  t.equal(code, 0, stderr)
  t.match(stdout, /seed 5/)
  t.notMatch(stdout, /.{81}/, 'it fits a terminal')
  t.match(stdout, /^stuck +0 /m)
  t.match(await start([command, 'verify', '--server', node.url, ...brief]), { code: 1, stderr: /refused: / })
  const refused = await start([command, 'verify', '--server', node.url, '--faults', 'kill'])
  t.match(refused, { code: 2, stderr: /--faults/ })
})

test('--check judges a saved history', async (t) => {
  const dir = t.testdir()
  const write = async (name: string, text: string): Promise<string> => {
    await writeFile(join(dir, name), text)
    return join(dir, name)
  }
  const story = new Story().whole().subscriber('r', 'a').publish('m').end('r')
  const bad = await write('bad', story.lines.map((line) => JSON.stringify(line)).join('\n'))
  const none = await write('none', 'no history')
  const [judged, unread, gone] = await Promise.all(
    [bad, none, join(dir, 'gone')].map((path) => start([command, 'verify', '--check', path])),
  )
  t.match(judged, { code: 1, stdout: /^lost +1 /m, stderr: /lost/ })
  t.match(unread, { code: 2, stderr: /history/ })
  t.match(gone, { code: 1, stderr: /ENOENT/ })
})

test('impossible options are explained', async (t) => {
  const nobody = `http://${host}:${await freePort()}`
  const usages = [
    ['--faults', 'flood'],
    ['--server', nobody],
    ['--check', 'a', '--server', nobody],
    ['--help'],
    ['--nodes', '1', '--faults', 'all'],
    ['--history', '/nowhere/history'],
  ]
  const [faults, away, both, help, single, nowhere] = await Promise.all(
    usages.map((args) => start([command, 'verify', ...args])),
  )
  t.match(faults, { code: 2, stderr: /pause/ })
  t.match(away, { code: 3, stderr: /connection refused/ })
  t.match(both, { code: 2 })
  t.match(single, { code: 2, stderr: /2 nodes/ })
  t.match(nowhere, { code: 1, stderr: /ENOENT/ })
  t.match(help, { code: 0, stdout: /^Usage: carillon verify/ })
})
