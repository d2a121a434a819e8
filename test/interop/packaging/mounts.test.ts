// `--state-file` on the mounts that containers have. Each node runs in mount and network namespaces of its own.
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { Cli } from '../../support/cli.js'
import { carillon } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { requirePackage } from '../debian.js'

const unshare = requirePackage('util-linux')

/** Without its capabilities, root is subject to file permissions like any user. */
const unprivileged = 'setpriv --bounding-set -all --inh-caps -all'

/** Runs the commands in a folder with an empty `data`, and then starts a node with the state file `data/state`. */
const startAfter = (t: Test, commands: string, cwd = scratchFolder()): Cli => {
  const node = `${unprivileged} "${process.execPath}" "${carillon}" start --state-file data/state`
  const script = `cd "${cwd}"; mkdir data; ip link set lo up; ${commands}; exec ${node}`
  const cli = new Cli(['--mount', '--net', 'sh', '-ec', script], {}, undefined, unshare)
  t.teardown(() => cli.kill())
  return cli
}

const deadSocket = `"${process.execPath}" -e "net.createServer().listen('data/state.lock/old', process.exit)"`

const refused: { readonly [location: string]: readonly [commands: string, error: RegExp] } = {
  'a single mounted file': ['touch host data/state; mount --bind host data/state', /EBUSY.*mount its folder instead/],
  'a read-only mount': ['mount --bind -o ro data data', /EROFS.*mount a writable volume/],
  'a folder that Docker has created for a missing file': ['mkdir data/state', /is a folder or a device/],
  "another user's folder": ['chown 1234 data', /EACCES.*lacks permission/],
  "another user's stale lock": [
    `mkdir data/state.lock; ${deadSocket}; chown 1234 data/state.lock/old`,
    /EACCES.*lacks permission/,
  ],
}

for (const [location, [commands, stderr]] of Object.entries(refused))
  test(`${location} stops the start, with its cause and remedy`, async (t) => {
    t.match(await startAfter(t, commands).ended, { code: 2, stderr })
  })

for (const [resource, options] of [
  ['space', 'size=64k'],
  ['inodes', 'size=64k,nr_inodes=2'],
])
  test(`a node starts on a volume without free ${resource}, and saves once there is room`, async (t) => {
    const folder = scratchFolder()
    const node = startAfter(t, `mount -t tmpfs -o ${options} none data; fallocate -l 64k data/other`, folder)
    await node.shows(/ENOSPC.*the disk is full.*state_not_saved/, 'stderr')
    const enlarge = ['mount', '-o', 'remount,size=1m,nr_inodes=100', join(folder, 'data')]
    execFileSync('nsenter', ['--mount', '--target', `${node.pid}`, ...enlarge])
    await t.resolves(node.shows(/state_saved/, 'stderr'))
  })
