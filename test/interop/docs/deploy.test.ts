// Runs the steps of the systemd guide without systemd. This guards its commands and its config file in CI, and
// test/platforms/systemd.test.ts runs them on real machines.
import { execFileSync, spawnSync } from 'node:child_process'
import { copyFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { test } from 'tap'
import { limitsEnv } from '../../support/limits.js'
import { fromRoot } from '../../support/paths.js'
import { scriptLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { type CodeBlock, codeBlocks, read, root } from './markdown.js'

for (const name of ['iproute2', 'openssl', 'curl']) requirePackage(name)

/** Only root can create them. */
const namespaces = ['--mount', '--net', '--pid', '--fork', '--kill-child']

/** The folders of the packages that a node needs to run, relative to the repository. */
const dependencies = execFileSync('npm', ['ls', '--omit=dev', '--all', '--parseable'], { cwd: root, encoding: 'utf8' })
  .split('\n')
  .filter((path) => path.startsWith(`${root}node_modules/`))
  .map((path) => relative(root, path))

/** The folder that Node.js is installed in. Some builds load their libraries from it. */
const nodePrefix = dirname(dirname(process.execPath))

/**
 * A machine with a copy of `/etc` and the three addresses of the guide. Node.js and this package are installed where
 * the service user can run them, because both may come from a private home folder.
 */
const machine = `
umask 022
mount -t tmpfs none /run
cp -a /etc /run/etc
mkdir -p /run/etc/systemd/system /run/carillon /run/node
install -D carillon /run/bin/carillon
cp -r "${root}package.json" "${root}docs" /run/carillon
cp -r "${fromRoot('dist')}" /run/carillon/dist
(cd "${root}" && cp -r --parents ${dependencies.join(' ')} /run/carillon)
chmod -R a+rX /run/carillon
mount --bind "${nodePrefix}" /run/node
mount --bind /run/etc /etc
ip link set lo up
for i in 1 2 3; do ip address add 10.0.0.$i/32 dev lo; done
`

/** What the guide tells to do for the first node, for the other two as well. */
const forEachNode = (code: string): string =>
  ['a', 'b', 'c']
    .map((name, i) =>
      code
        .replaceAll(/\ba(-key)?\.pem/g, `${name}$1.pem`)
        .replace('node=a address=10.0.0.1', `node=${name} address=10.0.0.${i + 1}`),
    )
    .join('')

const commandOf = ({ language, code, line }: CodeBlock): string => {
  const command = language === 'toml' ? `cat >> /etc/carillon/carillon.toml <<'END'\n${code}END\n` : code
  return `echo "== line ${line}"\n${/node=a|\ba\.pem/.test(command) && language === 'sh' ? forEachNode(command) : command}`
}

test('the guide for three machines works, up to TLS', (t) => {
  const folder = t.testdir({})
  const program = (name: string, text: string): void =>
    writeFileSync(join(folder, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 })
  const node = join('/run/node', relative(nodePrefix, process.execPath))
  program('carillon', `exec "${node}" /run/carillon/dist/bin/carillon.js "$@"`)
  program('npm', 'echo /run')
  copyFileSync(fromRoot('test/interop/docs/systemctl.sh'), join(folder, 'systemctl'))
  const guide = read('docs/operations/deployment.md')
  const listBlocks = (from: string, to: string) => codeBlocks(guide.slice(guide.indexOf(from), guide.indexOf(to)))
  const blocks = [
    ...listBlocks('## Create the secrets', '## One node with Docker'),
    ...listBlocks('### 2. Configure the nodes', '## Restart the nodes'),
  ]
  writeFileSync(join(folder, 'guide.sh'), machine + blocks.map(commandOf).join(''))
  // Not the variables of the test: they would also load its modules.
  const env = { PATH: `/run/bin:${folder}:${process.env['PATH']}`, HOME: folder, ...limitsEnv() }
  const { status, stdout, stderr } = spawnSync('unshare', [...namespaces, 'bash', '-euo', 'pipefail', 'guide.sh'], {
    cwd: folder,
    env,
    encoding: 'utf8',
    timeout: scriptLimitMs,
  })
  t.equal(status, 0, 'all commands succeed', { stdout, stderr })
  t.match(stdout, '"order":17')
  t.match(stdout, 'All 3 nodes are ready and connected.')
  t.notMatch(stdout, /^(check|wrong) /m, 'the doctor finds nothing')
  t.end()
})
