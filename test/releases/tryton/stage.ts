// One trytond that serves its own bus, and beside it three nodes behind nginx. Both get the same notifications.
import type { Test } from 'tap'
import { blockWith, read } from '../../interop/docs/markdown.js'
import { PythonScript } from '../../interop/tryton/python-script.js'
import { database, type Site } from '../../interop/tryton/site.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { hangUp } from '../../support/request.js'

export const guide = 'docs/integrations/tryton.md'
export const apiKey = 'an-api-key-for-the-tests'

export const script = (name: string): string => fromRoot('test/releases/tryton', name)

export interface Stage {
  readonly site: Site
  /** True for the series that have the bell and chats, and that bind sessions to addresses. */
  readonly isVersion8: boolean
  readonly trytond: { readonly url: string; readonly file: string }
  readonly cluster: ProcessCluster
  /** The URL of nginx. */
  readonly proxy: string
  /** Runs Python code in a transaction of trytond. It may use `notify`, `Bus`, `pool` and `transaction`. */
  commit(code: string): Promise<void>
}

/** Asserts that the guide's table of differences has a row with this first cell. */
export const expectRow = (t: Test, title: string): void =>
  void t.ok(read(guide).includes(`\n| ${title} |`), `the guide has the row "${title}"`)

export const startStage = async (t: Test, site: Site): Promise<Stage> => {
  // The built-in bus sometimes misses a wake-up, and then delivers the message only to the client's next poll.
  const bus = { long_polling_timeout: 2 }
  const trytond = await site.trytond('trytond', bus, { more: blockWith(guide, 'num_proxies') })
  const committer = new PythonScript(script('commit.py'), [trytond.file, database], {}, site.release.python)
  t.teardown(() => committer.kill())

  const listen = ['--tryton-listen', `${site.databaseUrl}/${database}`]
  const flags = [
    '--auth',
    `trytond=${trytond.url}`,
    ...listen,
    '--api-key-file',
    site.write('api-key', `${apiKey} publish=* subscribe=* admin`),
  ]
  const cluster = await ProcessCluster.launch(3, flags)
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })

  let commits = 0
  const commit = async (code: string): Promise<void> => {
    committer.tell(code)
    await committer.says(++commits)
  }
  const proxy = await site.nginx(cluster.urls, trytond.url)
  return { site, isVersion8: site.release.series >= 8, trytond, cluster, proxy, commit }
}
