// The webhook endpoint of the guide to online status: the secret, the options, the tables and the route handler.
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type pg from 'pg'
import type { Test } from 'tap'
import { serve } from '../../support/serve.js'
import { Site } from '../tryton/site.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/online-status.md', text)

/** Serves the route. `config` is the config file of a node that posts to it. */
export const startWebhookRoute = async (t: Test) => {
  const site = await Site.withPostgres(t)
  const folder = projectWith(t, { 'route.js': `${readExample('online-status/table-route.js')}export { db }` })
  execFileSync('bash', ['-ec', printed('openssl')], { cwd: folder })
  const secretFile = join(folder, 'webhook-secret')
  const secret = readFileSync(secretFile, 'utf8').trim()
  Object.assign(process.env, { DATABASE_URL: `${site.databaseUrl}/postgres`, WEBHOOK_SECRET: secret })
  const { POST, db }: { POST(request: Request): Promise<Response>; db: pg.Pool } = await import(
    join(folder, 'route.js')
  )
  t.teardown(() => db.end())
  await db.query(readExample('online-status/schema.sql'))
  // Under logical replication, PostgreSQL refuses to update a table without a primary key.
  await db.query('CREATE PUBLICATION everything FOR ALL TABLES')
  const { server, host } = await serve(t, async (request, response) => {
    try {
      const init = { method: 'POST', headers: request.headers as Record<string, string>, body: await text(request) }
      const { status, headers } = await POST(new Request(url, init))
      response.writeHead(status, Object.fromEntries(headers)).end()
    } catch {
      response.writeHead(500).end()
    }
  })
  const [url, config] = [`http://${host}/webhook`, join(folder, 'carillon.toml')]
  const options = printed('webhook-url').replace('https://app.example.org/webhook', url)
  writeFileSync(config, options.replace('"webhook-secret"', JSON.stringify(secretFile)))
  /** Returns the stored names, in the form `user 42`. */
  const readNames = async (): Promise<string[]> =>
    (await db.query('SELECT * FROM present')).rows.map(({ kind, name }) => `${kind} ${name}`).sort()
  return { server, url, secret, folder, config, readNames }
}
