// Upgrades a cluster under load from an earlier commit to this build, and back. If the two builds share no protocol,
// they must refuse each other instead. `CARILLON_UPGRADE_FROM` names the commit, or the folder of a built checkout. The
// default is the last release, or else the commit that recorded the frames of this protocol.

import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import tap, { type Test, test } from 'tap'
import { type Protocols, protocols } from '../../src/server/cluster/wire/versions.js'
import { missing } from '../../src/shared/missing.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { carillon, fromRoot, root } from '../support/paths.js'
import { ask, expectStatus, hangUp } from '../support/request.js'
import { check, roll } from '../support/rolling-restart.js'
import { until } from '../support/until.js'

/** A node that has found no cluster founds one long before it has run for this time. */
const refusedSeconds = 15

const git = (...args: string[]): string => execFileSync('git', args, { cwd: root, encoding: 'utf8' }).trim()

const findDefaultCommit = (): string =>
  git('tag', '--merged', 'HEAD', '--no-contains', 'HEAD', '--sort=-creatordate', '--list', 'v*').split('\n')[0] ||
  git(
    'log',
    '-1',
    '--format=%h',
    '--follow',
    '--diff-filter=AM',
    '--',
    `test/unit/server/cluster/wire/frames/protocol-${protocols.max}.txt`,
  )

/** Builds a commit in a temporary folder, and returns that folder. */
const buildCommit = (commit: string): string => {
  const cwd = mkdtempSync(join(tmpdir(), 'carillon-'))
  tap.teardown(() => rmSync(cwd, { recursive: true, force: true }))
  git('archive', '--output', join(cwd, 'source.tar'), commit)
  execFileSync('tar', ['-xf', 'source.tar'], { cwd })
  const [theirs, ours] = [cwd, root].map((folder) => readFileSync(join(folder, 'package-lock.json'), 'utf8'))
  if (theirs === ours) symlinkSync(fromRoot('node_modules'), join(cwd, 'node_modules'))
  else execFileSync('npm', ['ci', '--ignore-scripts'], { cwd })
  execFileSync('npm', ['run', 'build'], { cwd })
  return cwd
}

const from = process.env['CARILLON_UPGRADE_FROM'] ?? findDefaultCommit()
const folder = existsSync(join(from, 'dist')) ? resolve(from) : buildCommit(from)
const earlier = join(folder, 'dist/bin/carillon.js')
// Commits before 1.0.0 may have this module in another folder.
const candidates = ['server/cluster', 'backend'].map((each) => join(folder, 'dist/src', each, 'wire/versions.js'))
const versions = pathToFileURL(candidates.find((path) => existsSync(path)) ?? missing())
const earlierProtocols: Protocols = (await import(versions.href)).protocols

const launch = async (t: Test, program: string): Promise<ProcessCluster> => {
  const cluster = await ProcessCluster.launch(3, ['--retention-count', '100000'], [program, program, program])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return cluster
}

const publishAt = ({ url }: TestProcess) => ask(url, 'POST', '/main/bus/publish', { channel: 'first', message: {} })

const readAt = async ({ url }: TestProcess): Promise<readonly unknown[]> => {
  const request = { channels: ['first'], cursor: 'earliest', timeout: 1 }
  const { text } = await expectStatus(ask(url, 'POST', '/main/bus/poll', request))
  return JSON.parse(text).messages
}

const upgradeAndReturn = async (t: Test): Promise<void> => {
  const cluster = await launch(t, earlier)
  const [first] = cluster.nodes as [TestProcess]
  await expectStatus(publishAt(first))
  const history = await readAt(first)
  t.equal(history.length, 1)
  for (const program of [carillon, earlier]) {
    check(t, await roll({ cluster, servers: cluster.urls, transports: ['poll', 'sse', 'ws'], subscribers: 3, program }))
    for (const node of cluster.nodes) t.strictSame(await readAt(node), history, `${node.name} has the history`)
  }
}

const refuse = async (t: Test, ofCluster: string, ofForeign: string): Promise<void> => {
  const cluster = await launch(t, ofCluster)
  const [member, , foreign] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  await foreign.stop()
  foreign.program = ofForeign
  foreign.start()
  await until('the foreign node runs', () => foreign.status())
  const statuses = new Set<number>()
  const replicas = new Set<number>()
  const publishAtBoth = async (): Promise<boolean> => {
    statuses.add((await publishAt(foreign)).status)
    replicas.add(JSON.parse((await expectStatus(publishAt(member))).text).replicas)
    const self = (await foreign.status())?.members.find(({ self }) => self)
    return (self?.uptime_seconds ?? 0) > refusedSeconds
  }
  await until('the foreign node has run for a while', publishAtBoth)
  t.strictSame([...statuses], [503], 'the foreign node accepts no publish')
  t.strictSame([...replicas], [2], 'the other two accept every publish together')
  const { status, text } = await ask(foreign.url, 'GET', '/readyz')
  const reason = /it speaks protocols? \d+.*, and this node protocols? \d+/
  t.comment(text)
  t.equal(status, 503)
  t.match(text, reason, 'the foreign node names both protocols')
  t.match(member.said, reason, 'a member logs both protocols')
  await foreign.stop()
  foreign.program = ofCluster
  foreign.start()
  await t.resolves(cluster.joined(), 'the node returns with the build of the others')
}

if (earlierProtocols.max >= protocols.min) {
  test(`an upgrade from ${from} and back loses nothing under load`, upgradeAndReturn)
} else {
  test(`a cluster of ${from} refuses this build`, (t) => refuse(t, earlier, carillon))
  test(`a cluster of this build refuses ${from}`, (t) => refuse(t, carillon, earlier))
}
