import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { limitsEnv } from '../../support/limits.js'
import { carillon as built } from '../../support/paths.js'
import { scriptLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { type CodeBlock, codeBlocks, read } from './markdown.js'

for (const name of ['iproute2', 'openssl', 'curl']) requirePackage(name)

/** Only root can create them. */
const namespaces = ['--net', '--pid', '--fork', '--kill-child']

/**
 * Readers end a server with Ctrl-C, and use a second terminal while the next one runs. So its variables end with it.
 */
const commandOf = ({ code, line }: CodeBlock): string =>
  /^carillon (cluster|start)/.test(code)
    ? `echo "== line ${line}"
[ -z "\${server:-}" ] || { kill "$server"; wait "$server" || true; }
${code.trimEnd()} &
server=$!
until curl -sf http://127.0.0.1:7400/readyz || curl -skf https://127.0.0.1:7400/readyz; do kill -0 "$server"; sleep 0.2; done
`
    : `echo "== line ${line}"\n(${code})\n`

test('the commands for tokens, other origins and TLS work as they stand', (t) => {
  const folder = t.testdir({})
  writeFileSync(join(folder, 'carillon'), `#!/bin/sh\nexec "${process.execPath}" "${built}" "$@"\n`, { mode: 0o755 })
  const readCommands = (page: string) => codeBlocks(read(page)).filter(({ language }) => language === 'sh')
  const blocks = readCommands('docs/operations/security.md')
  const revoking = readCommands('docs/guides/channels-and-permissions.md').filter(({ code }) =>
    code.includes('carillon revoke'),
  )
  // The commands that revoke a user need the cluster that the first three blocks start and try.
  blocks.splice(3, 0, ...revoking)
  writeFileSync(join(folder, 'guide.sh'), `ip link set lo up\n${blocks.map(commandOf).join('')}`)
  // Not the variables of the test: they would also load its modules.
  const env = { PATH: `${folder}:${process.env['PATH']}`, HOME: folder, ...limitsEnv() }
  const { status, stdout, stderr } = spawnSync('unshare', [...namespaces, 'bash', '-euo', 'pipefail', 'guide.sh'], {
    cwd: folder,
    env,
    encoding: 'utf8',
    timeout: scriptLimitMs,
  })
  t.equal(status, 0, 'all commands succeed', { stdout, stderr })
  t.equal(blocks.length, 8)
  t.end()
})
