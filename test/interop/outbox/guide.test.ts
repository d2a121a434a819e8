// Runs the commands and statements of docs/integrations/outbox.md as they are printed.
import { execFileSync } from 'node:child_process'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { startProcess } from '../../support/node-processes.js'
import { jwtSecret } from '../../support/occupancy.js'
import { fromRoot } from '../../support/paths.js'
import { until } from '../../support/until.js'
import { blockWith } from '../docs/markdown.js'
import { createDatabase } from './database.js'

const printed = (text: string): string => blockWith('docs/integrations/outbox.md', text)

test('the guide publishes an order, and removes a user before an update', async (t) => {
  const { url, db } = await createDatabase(t, 'CREATE TABLE members (project integer, user_id text)')
  const carillon = `carillon() { "${process.execPath}" "${fromRoot('dist/bin/carillon.js')}" "$@"; }`
  const env = { ...process.env, DATABASE_URL: url }
  execFileSync('bash', ['-ec', `${carillon}\n${printed('outbox-schema')}`], { env, stdio: 'pipe' })
  const [variable = ''] = printed('carillon start').split('=')
  const flags = ['--auth', 'jwt', '--state-file', 'off']
  const node = await startProcess(t, flags, { [variable]: url, CARILLON_JWT_SECRET: jwtSecret })
  await until('the node is ready', () => node.joined(1))

  const subscribe = async (sub: string): Promise<string[]> => {
    const token = await signToken({ sub, subscribe: ['orders', 'project:7:*'] }, jwtSecret)
    const bus = connect({ servers: [node.url], token, onError() {} })
    t.teardown(() => bus.close())
    const channels: string[] = []
    for (const channel of ['orders', 'project:7:plans'])
      await bus.subscribe(channel, () => void channels.push(channel)).ready
    return channels
  }
  const [removed, staying] = [await subscribe('42'), await subscribe('43')]
  await db.query(printed("'revoke'"))
  await db.query(printed('"order"'))
  await until('the order arrives', () => removed.includes('orders') && staying.includes('orders'))
  t.strictSame([removed, staying], [['orders'], ['project:7:plans', 'orders']])
})
