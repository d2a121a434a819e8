// Runs all tests for one series of Tryton. They share one site, whose database is new for the first of them.
import tap, { test } from 'tap'
import { releaseOf } from '../../interop/tryton/release.js'
import { Site } from '../../interop/tryton/site.js'
import { compareClients } from './clients.js'
import { checkCron } from './cron.js'
import { followGuide } from './guide.js'
import { checkProxyAsAuthUrl, compareHostnames, compareRequests } from './sessions.js'
import { startStage } from './stage.js'

export const testSeries = async (series: string): Promise<void> => {
  const site = await Site.found(tap, releaseOf(series))
  const stage = await startStage(tap, site)

  test('the guide works word for word on a new database', (t) => followGuide(t, stage))
  test('a node accepts the sessions that trytond accepts', (t) => compareRequests(t, stage))
  test('the URL of the public proxy in --auth works, or is diagnosed', (t) => checkProxyAsAuthUrl(t, stage))
  test('the bus class publishes what trytond-cron --once commits', (t) => checkCron(t, stage))
  test('the desktop client shows the same as with the built-in bus', (t) => compareClients(t, stage))
  test('a database with a hostname is served under any name', (t) => compareHostnames(t, stage))
}
