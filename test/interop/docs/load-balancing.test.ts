import { spawn } from 'node:child_process'
import tap, { type Test, test } from 'tap'
import { run } from '../../support/cli.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'
import { argumentsOf, blockWith, root } from './markdown.js'

tap.jobs = 2

const guide = 'docs/operations/load-balancing.md'

const startCrowd = (t: Test, server: string): void => {
  const args = ['--input-type=module', '--eval', blockWith(guide, 'carillon/client'), 'crowd.mjs', server]
  const crowd = spawn(process.execPath, args, { cwd: root, stdio: 'inherit' })
  t.teardown(() => crowd.kill())
}

/** Waits until the command of the guide shows about a third of the 90 clients at each node. */
const evensOut = async (t: Test, { urls, nodes }: ProcessCluster): Promise<void> => {
  const isEven = (count = 0): boolean => count >= 24 && count <= 36
  const check = async () => (await nodes[0]?.status())?.members.every(({ subscribers }) => isEven(subscribers))
  await until('the load is even', check)
  const { stdout } = await run(argumentsOf(guide, 'carillon status', { '--server': urls.join() }))
  t.equal(stdout.match(/ready .* [23]\d +0 +0 +http/g)?.length, 3, stdout)
}

const launch = async (t: Test): Promise<ProcessCluster> => {
  const cluster = await ProcessCluster.launch(3)
  t.teardown(() => cluster.stop())
  return cluster
}

test('clients that know one node spread over all', async (t) => {
  const cluster = await launch(t)
  startCrowd(t, cluster.urls[0] ?? '')
  await evensOut(t, cluster)
})

test('behind the documented nginx, a restarted node gets its share back', async (t) => {
  const cluster = await launch(t)
  startCrowd(t, await startProxy(Site.bare(t), 'nginx', cluster.urls))
  await evensOut(t, cluster)
  const last = cluster.nodes.at(-1)
  await last?.stop()
  last?.start()
  await cluster.joined()
  await evensOut(t, cluster)
})
