import { spawnSync } from 'node:child_process'
import { test } from 'tap'
import { run } from '../../support/cli.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { argumentsOf, blockWith } from '../docs/markdown.js'
import { login } from './login.js'
import { PythonScript } from './python-script.js'
import { database, Site } from './site.js'

const document = 'docs/integrations/tryton.md'

test('the commands of the five steps bring a notification to a client', async (t) => {
  const site = await Site.found(t)
  const trytond = await site.trytond('trytond', {})
  const places = { '--auth': `trytond=${trytond.url}`, '--tryton-listen': `${site.databaseUrl}/${database}` }
  const [, ...flags] = argumentsOf(document, 'carillon cluster', places)
  const { urls } = await ClusterCommand.start(t, 3, undefined, flags)
  const proxy = await site.nginx(urls, trytond.url)
  const doctor = await run(argumentsOf(document, 'carillon doctor', { '--tryton': proxy, '--tenant': database }))
  t.equal(doctor.code, 0, 'the doctor finds nothing wrong', doctor)

  const home = { HOME: site.folder, XDG_CONFIG_HOME: site.folder }
  const client = new PythonScript('desktop.py', [`${proxy}/${database}`, await login(proxy)], home)
  t.teardown(() => client.kill())
  const options = {
    input: blockWith(document, 'import notify'),
    env: { ...process.env, ...home },
    encoding: 'utf8',
  } as const
  const isShown = (): boolean => {
    if (JSON.stringify(client.lines).includes('It rings')) return true
    const { status, stderr } = spawnSync('/usr/bin/trytond-console', ['-c', trytond.file, '-d', database], options)
    if (status !== 0) throw new Error(stderr)
    return false
  }
  t.ok(await until('the client shows the notification', isShown))
})
