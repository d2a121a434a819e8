// Serves app.jsx with one version of React. The page is rendered on the server, and its user comes from a cookie.
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { build } from 'esbuild'
import type { Browser } from 'playwright-core'
import type { Test } from 'tap'
import { signToken } from '../../../src/index.js'
import { jwtSecret } from '../../support/kinds-of-nodes.js'
import { fromRoot } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { View } from '../browser/view.js'
import { requireFile } from '../debian.js'

const modules = { 18: fromRoot('node_modules'), 19: fromRoot('test/interop/client-programs/node_modules') }

export type Version = keyof typeof modules

/** What app.jsx records of one rendering. */
export interface Shown {
  readonly user: string | null
  readonly board: string | null
  readonly status: string
  readonly isLoading: boolean
  readonly posts: readonly string[]
  readonly hasGap: boolean
  readonly cursors: readonly string[]
  readonly metrics: readonly string[]
  readonly members: readonly string[]
  readonly inbox: string | null
  readonly copied: readonly string[]
  /** The errors of the posts, the room and the inbox. */
  readonly errors: readonly (string | null)[]
}

export interface Bundles {
  readonly script: string
  renderOnServer(props: object): string
}

const resolveDir = fromRoot('test/interop/react')

const createBuildOptions = (version: Version) => {
  requireFile(join(modules[version], 'react-dom'), 'react-dom')
  const alias = Object.fromEntries(['react', 'react-dom'].map((name) => [name, join(modules[version], name)]))
  return { bundle: true, alias, jsx: 'automatic' } as const
}

/** Bundles a file of this folder for the browser. */
export const bundleScript = async (version: Version, file: string): Promise<string> => {
  const entryPoints = [join(resolveDir, file)]
  const { outputFiles } = await build({ ...createBuildOptions(version), entryPoints, write: false })
  return outputFiles[0]?.text ?? ''
}

/** Bundles the page with React's development build, in which StrictMode acts and React reports every misuse. */
export const bundle = async (version: Version): Promise<Bundles> => {
  const options = createBuildOptions(version)
  const contents = `
    import { renderToString } from 'react-dom/server'
    import { App } from './app.jsx'
    export const renderOnServer = (props) => renderToString(<App {...props} />)`
  const outfile = join(scratchFolder(), 'server.cjs')
  await build({ ...options, stdin: { contents, resolveDir, loader: 'jsx' }, platform: 'node', outfile })
  const { renderOnServer } = (await import(pathToFileURL(outfile).href)).default
  return { script: await bundleScript(version, 'app.jsx'), renderOnServer }
}

/** Nobody may use the board `secret`. */
const claimsOf = (user: string) => {
  const publish = ['cursors:b*', 'presence:b*']
  const subscribe = [...publish, 'posts:b*', 'metric:*', `user:${user}`]
  return { sub: user, sender: true, patterns: true, publish, subscribe }
}

export const openSite = async (t: Test, browser: Browser, bundles: Bundles, servers: readonly string[]) => {
  /** A test changes these fields. `inbox` is the content of the database. */
  const backend = {
    tokens: 0,
    expiresIn: 3,
    loads: 0,
    inbox: 'empty',
    isDown: false,
    signedOut: 'status' as 'status' | 'redirect',
  }

  const { host } = await serve(t, async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://site')
    const user = /user=([^;]+)/.exec(request.headers.cookie ?? '')?.[1]
    const sendHtml = (html: string) => response.setHeader('content-type', 'text/html; charset=utf-8').end(html)

    if (pathname === '/app.js') return response.end(bundles.script)
    if (pathname === '/') {
      const json = searchParams.get('props') ?? ''
      const main = `<main>${bundles.renderOnServer(JSON.parse(json))}</main>`
      return sendHtml(`<!doctype html>${main}<script>initialProps = ${json}</script><script src="/app.js"></script>`)
    }
    if (!pathname.startsWith('/api/')) return sendHtml('<h1>Please sign in</h1>')
    if (!user && backend.signedOut === 'redirect') return response.writeHead(307, { location: '/login' }).end()
    if (!user) return response.writeHead(401).end()

    const name = decodeURIComponent(user)
    if (pathname === '/api/inbox') {
      backend.loads++
      return response.writeHead(backend.isDown ? 500 : 200).end(JSON.stringify(`${backend.inbox} for ${name}`))
    }
    // The token route fails now and then, and uses each of the formats in turn.
    const token = await signToken(claimsOf(name), jwtSecret, { expiresIn: backend.expiresIn })
    const body = [token, JSON.stringify({ token }), JSON.stringify(token), undefined][backend.tokens++ % 4]
    return response.writeHead(body ? 200 : 502).end(body)
  })

  const openTab = async (user: string, props: object = {}) => {
    const view = await View.open(browser, 'about:blank')
    t.teardown(() => view.close())
    const { page } = view
    const context = page.context()
    await context.clock.install()

    /** Changes the cookie, as another tab would. */
    const setSession = (name: string | undefined): Promise<void> => {
      if (name === undefined) return context.clearCookies()
      return context.addCookies([{ name: 'user', value: encodeURIComponent(name), url: `http://${host}` }])
    }
    await setSession(user)
    const initial = JSON.stringify({ user, board: 'b1', servers, ...props })
    await page.goto(`http://${host}/?props=${encodeURIComponent(initial)}`)

    const shows = async (expected: Partial<Shown>): Promise<void> => {
      let shown: Shown | undefined
      await until('a rendering', async () => {
        shown = await page.evaluate<Shown | undefined>('globalThis.shown')
        return isDeepStrictEqual({ ...shown, ...expected }, shown)
      }).catch((cause) => {
        throw new Error(`${JSON.stringify(shown)} has not got ${JSON.stringify(expected)}`, { cause })
      })
    }

    /** Signs a user in, in a second tab of the same browser. */
    const signInElsewhere = async (name: string): Promise<void> => {
      const second = await context.newPage()
      await second.goto(`http://${host}/login`)
      await second.evaluate(`document.cookie = 'user=${name}'`)
      await second.close()
    }

    return {
      page,
      signInElsewhere,
      errors: view.errors,
      setSession,
      shows,
      show: (changes: object) => page.evaluate(`show(${JSON.stringify(changes)})`),
      renders: () => page.evaluate<Shown[]>('renders'),
      /** Leaves out the failures of the token route, which are planned. */
      reports: async () => (await page.evaluate<string[]>('reports')).filter((each) => each !== 'token_failed'),
    }
  }
  return { backend, openTab }
}
