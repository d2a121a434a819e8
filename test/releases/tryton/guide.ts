// Follows the steps of the guide with its own blocks. Only ports and the name of the database differ.
import { spawnSync } from 'node:child_process'
import type { Test } from 'tap'
import { argumentsOf, blockWith } from '../../interop/docs/markdown.js'
import { database } from '../../interop/tryton/site.js'
import { run } from '../../support/cli.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { Desktop } from './desktop.js'
import { guide, type Stage } from './stage.js'

/** The stage has started trytond with the settings of step 1. */
export const followGuide = async (t: Test, { site, trytond, isVersion8 }: Stage): Promise<void> => {
  const places = { '--auth': `trytond=${trytond.url}`, '--tryton-listen': `${site.databaseUrl}/${database}` }
  const [, ...flags] = argumentsOf(guide, 'carillon cluster', places)
  const { urls, cli } = await ClusterCommand.start(t, 3, undefined, flags)
  await until('a node listens to the database', () => cli.stderr.includes('tryton listening'))

  const proxies = [await site.nginx(urls, trytond.url), await site.haproxy(urls, trytond.url)]
  for (const proxy of proxies) {
    const doctor = await run(argumentsOf(guide, 'carillon doctor', { '--tryton': proxy, '--tenant': database }))
    t.equal(doctor.code, 0, 'the doctor finds nothing wrong', doctor)
  }

  const clients = await Promise.all(proxies.map((proxy) => Desktop.login(t, site, proxy)))
  const input = blockWith(guide, isVersion8 ? "'res.notification'" : 'import notify')
  const options = { input, env: { ...process.env, HOME: site.folder }, encoding: 'utf8' } as const
  const { stderr } = spawnSync(`${site.release.bin}/trytond-console`, ['-c', trytond.file, '-d', database], options)
  t.notMatch(stderr, 'Traceback')
  const event = isVersion8 ? 'bell|1|It rings' : 'popup|It rings||1'
  for (const client of clients) t.strictSame(await client.shows('It rings'), [event])
}
