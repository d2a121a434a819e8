import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { limitsEnv } from '../../support/limits.js'
import { carillon } from '../../support/paths.js'
import { scriptLimitMs, waitLimitMs } from '../../support/until.js'
import { blockWith, codeBlocks, read } from './markdown.js'

/** In namespaces of its own, the guide may use the default ports, and none of its processes outlives it. */
const namespaces = ['--net', '--pid', '--fork', '--kill-child', '--mount-proc']

test('the commands of docs/operations/cluster.md work as they are written', (t) => {
  const folder = t.testdir({})
  writeFileSync(join(folder, 'carillon'), `#!/bin/sh\nexec "${process.execPath}" "${carillon}" "$@"\n`, { mode: 0o755 })
  const blocks = codeBlocks(read('docs/operations/cluster.md')).filter(({ testedBy }) =>
    testedBy?.includes('cluster.test.ts'),
  )
  const script = ['ip link set lo up\n', ...blocks.map(({ code }) => code)].join('echo ==\n')
  const { status, stdout, stderr } = spawnSync('unshare', [...namespaces, 'bash', '-euo', 'pipefail', '-c', script], {
    cwd: folder,
    env: { PATH: `${folder}:${process.env['PATH']}`, HOME: folder, ...limitsEnv() },
    encoding: 'utf8',
    timeout: scriptLimitMs,
  })
  t.equal(status, 0, 'all commands succeed', { stdout, stderr })
  const [, , started, received, added, left, removed, restarted, examined] = stdout.split('==\n')
  t.match(started, /is ready: (2 of )?[23] nodes/)
  t.match(received, '"order":17')
  t.match(added, /is ready: 5 nodes/)
  t.match(left, /^d +left .*\ne +left /m)
  t.match(removed, /c was removed.*"order":17/s, 'the survivor has kept the message')
  t.match(restarted, '"order":17', 'the message has survived the restart of every node')
  t.match(examined, 'All 3 nodes are ready and connected.')
  t.notMatch(examined, /^(check|wrong) /m)
  t.end()
})

test('the rolling restart ends at a node that does not become ready', (t) => {
  const printed = (text: string): string => blockWith('docs/operations/cluster.md', text)
  const [ready] = /^ready\(\) \{.*?^\}$/ms.exec(printed('ready()')) ?? []
  const stubs = 'carillon() { false; }; sleep() { :; }; start() { :; }; stop() { echo "stop $1"; }'
  const script = [stubs, ready, printed('stop a &&')].join('\n')
  const { status, stdout, stderr } = spawnSync('bash', ['-c', script], { encoding: 'utf8', timeout: waitLimitMs })
  t.strictSame({ status, stdout }, { status: 1, stdout: 'stop a\n' })
  t.match(stderr, 'port 7400 is not ready')
  t.end()
})
