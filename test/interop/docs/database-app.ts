// What an application with a database needs around the code of a guide: PostgreSQL with a table of members, three
// nodes that require tokens, and a web server for its page and its token route.
import type { IncomingMessage, ServerResponse } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { build } from 'esbuild'
import pg from 'pg'
import type { BrowserContext, Page } from 'playwright-core'
import type { Test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { serve } from '../../support/serve.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'

/** Starts PostgreSQL with these tables, and the nodes. `bus` is the backend's client. */
export const startServices = async (t: Test, tables: string) => {
  const flags = ['--auth', 'jwt', '--quorum', '2', '--cors-origin', '*', '--publish-rate', '50', ...suspectFlags]
  const cluster = await ProcessCluster.launch(3, flags, [], secrets)
  t.teardown(() => cluster.stop())
  const bus = connect({ ...unhurried, servers: cluster.urls, token: apiKey })
  t.teardown(() => bus.close())

  const site = await Site.withPostgres(t)
  const databaseUrl = `${site.databaseUrl}/postgres`
  const db = new pg.Pool({ connectionString: databaseUrl })
  t.teardown(() => db.end())
  await db.query(`CREATE TABLE members (user_id text, id text, role text, PRIMARY KEY (user_id, id)); ${tables}`)

  /** Gives a user a role in a document or a board. Without a role, it deletes the membership. */
  const setRole = async (user: string, id: string, role?: string): Promise<void> => {
    const upsert = 'INSERT INTO members VALUES ($1, $2, $3) ON CONFLICT (user_id, id) DO UPDATE SET role = $3'
    if (role) await db.query(upsert, [user, id, role])
    else await db.query('DELETE FROM members WHERE user_id = $1 AND id = $2', [user, id])
  }
  return { cluster, bus, site, databaseUrl, db, setRole }
}

export type Services = Awaited<ReturnType<typeof startServices>>

/** The session is the cookie `user`. */
export const readUser = (cookie: string | null | undefined): string => cookie?.slice('user='.length) ?? ''

interface WebServerOptions {
  /** The project. Its `main.jsx` gets the globals `servers`, `user` and `query`. */
  readonly folder: string
  readonly servers: readonly string[]
  readonly tokenRoute: (request: Request) => Promise<Response>
  /** Serves all other paths below /api. */
  readonly api: (request: IncomingMessage, response: ServerResponse) => unknown
}

/** Serves the page with React's development build, in which StrictMode acts. */
export const startWebServer = async (t: Test, { folder, servers, tokenRoute, api }: WebServerOptions) => {
  const entryPoints = [join(folder, 'main.jsx')]
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false, jsx: 'automatic' })

  const { host } = await serve(t, async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://app')
    const cookie = request.headers.cookie ?? ''
    if (pathname === '/main.js') return response.end(outputFiles[0]?.text)
    if (pathname === '/api/token') {
      const body = await text(request)
      const routed = await tokenRoute(new Request('http://app/', { method: 'POST', headers: { cookie }, body }))
      return response.writeHead(routed.status).end(await routed.text())
    }
    if (pathname.startsWith('/api/')) return api(request, response)

    const globals = JSON.stringify({ servers, user: readUser(cookie), query: Object.fromEntries(searchParams) })
    return response
      .setHeader('Content-Type', 'text/html; charset=utf-8')
      .end(`<main></main><script>Object.assign(window, ${globals})</script><script src="/main.js"></script>`)
  })

  /** The uncaught errors of all tabs. */
  const errors: string[] = []
  const openTab = async (context: BrowserContext, user: string, query: Record<string, string>): Promise<Page> => {
    await context.addCookies([{ name: 'user', value: user, url: `http://${host}` }])
    const page = await context.newPage()
    page.on('pageerror', (error) => errors.push(error.message))
    await page.goto(`http://${host}/?${new URLSearchParams(query)}`)
    return page
  }
  return { openTab, errors }
}

/** Waits until the elements have these texts, joined by commas. Its error says what they have instead. */
export const shows = async (page: Page, selector: string, expected: string): Promise<void> => {
  let shown = ''
  await until(`${selector} shows ${expected}`, async () => {
    shown = (await page.locator(selector).allTextContents()).join()
    return shown === expected
  }).catch((cause) => {
    throw new Error(`${selector} shows "${shown}" instead of "${expected}"`, { cause })
  })
}
