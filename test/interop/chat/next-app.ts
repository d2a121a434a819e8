// Builds and runs the Next.js application of the chat guide, behind a load balancer that a test controls.
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { build } from 'esbuild'
import type { Test } from 'tap'
import { Cli } from '../../support/cli.js'
import { forward } from '../../support/forward.js'
import { freePort, host } from '../../support/free-port.js'
import { fromRoot, readText } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { requireFile } from '../debian.js'
import { blockWith, readExample } from '../docs/markdown.js'
import { guide } from './chats.js'

export const serverlessGuide = (text: string): string => blockWith('docs/guides/serverless.md', text)

const printedFiles = {
  'db.ts': readExample('ai-chat/db.ts'),
  'tools.ts': readExample('ai-chat/tools.ts'),
  'clear.ts': readExample('ai-chat/clear.ts'),
  'app/chat.tsx': readExample('ai-chat/chat-view.tsx'),
  'app/api/chat/route.ts': guide('waitUntil: after'),
  'app/realtime.tsx': serverlessGuide('<CarillonProvider'),
  'app/layout.tsx': serverlessGuide('function Layout'),
  'app/api/token/route.js': serverlessGuide('createTokenRoute').replace("SECRET ?? '',", '$& expiresIn: 10,'),
}

/** What the guide leaves to the application. A request is from Ann, unless its cookie `user` says otherwise. */
const ownFiles = {
  'package.json': '{"type":"module"}',
  'tsconfig.json': '{"compilerOptions":{"paths":{"@/*":["./*"]}}}',
  // docs/types.test.ts checks the types.
  'next.config.js': 'export default { typescript: { ignoreBuildErrors: true }, experimental: { cpus: 1 } }',
  'provider.ts': readText('test/interop/chat/provider.ts'),
  'instrumentation.js': `
    import { modelAt } from './provider'
    export function register() {
      globalThis.AI_SDK_DEFAULT_PROVIDER = { specificationVersion: 'v4', languageModel: () => modelAt(process.env.MODEL_URL) }
    }`,
  'session.js': `
    import { cookies } from 'next/headers'
    export const currentUser = async () => ({ id: (await cookies()).get('user')?.value ?? 'ann' })`,
  'payments.js': `
    export async function refundOrder(order) {
      const response = await fetch(process.env.MODEL_URL + '/refund', { method: 'POST', body: JSON.stringify(order) })
      const problem = await response.text()
      if (problem) throw new Error(problem)
      return 'refunded'
    }`,
  'app/chats/[id]/page.js': `
    import { Chat } from '../../chat'
    export default async ({ params }) => <main><Chat id={(await params).id} /></main>`,
  'app/api/clear/route.js': `
    import { connect } from 'carillon/client'
    import { clearChat } from '@/clear'
    const bus = connect({ servers: [process.env.NEXT_PUBLIC_CARILLON_SERVERS], token: process.env.CARILLON_API_KEY, discover: false })
    export async function POST(request) {
      await clearChat(bus, 'ann', await request.text())
      return new Response(null, { status: 204 })
    }`,
}

/** Copies a package and its dependencies, because Turbopack follows no link out of a project. */
const copyPackage = (modules: string, name: string, folder: string): void => {
  const source = join(modules, name)
  const target = join(folder, 'node_modules', name)
  if (!existsSync(source) || existsSync(target)) return
  cpSync(source, target, { recursive: true, dereference: true, filter: (path) => !/\.(map|mdx?)$/.test(path) })
  const { dependencies, optionalDependencies } = JSON.parse(readFileSync(join(source, 'package.json'), 'utf8'))
  for (const each of Object.keys({ ...dependencies, ...optionalDependencies })) copyPackage(modules, each, folder)
}

const createProject = (): string => {
  const folder = scratchFolder()
  const packages = fromRoot('test/interop/client-programs/node_modules')
  requireFile(join(packages, 'next'), 'next')
  for (const name of ['next', 'react', 'react-dom', 'ai', '@ai-sdk/react', 'zod', '@types/react', '@types/node'])
    copyPackage(packages, name, folder)
  for (const name of ['pg', 'typescript', 'ws']) copyPackage(fromRoot('node_modules'), name, folder)
  for (const path of ['package.json', 'dist/src', 'dist/client'])
    cpSync(fromRoot(path), join(folder, 'node_modules/carillon', path), { recursive: true })

  for (const [name, text] of Object.entries({ ...printedFiles, ...ownFiles })) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
  return folder
}

/** Bundles the same component with React's development build, whose strict mode mounts each component twice. */
const bundleStrictMode = async (resolveDir: string, env: NodeJS.ProcessEnv): Promise<string> => {
  const contents = `
    import { StrictMode } from 'react'
    import { createRoot } from 'react-dom/client'
    import { Chat } from './app/chat.tsx'
    import { Realtime } from './app/realtime.tsx'
    const chat = <Realtime user="ann"><Chat id={location.hash.slice(1)} /></Realtime>
    createRoot(document.querySelector('main')).render(<StrictMode>{chat}</StrictMode>)`
  const define = {
    'process.env.NODE_ENV': '"development"',
    'process.env.NEXT_PUBLIC_CARILLON_SERVERS': JSON.stringify(env['NEXT_PUBLIC_CARILLON_SERVERS']),
  }
  const stdin = { contents, loader: 'tsx', resolveDir } as const
  const options = { stdin, define, bundle: true, write: false, jsx: 'automatic', tsconfigRaw: {} } as const
  return (await build(options)).outputFiles[0]?.text ?? ''
}

/** Builds the application. It serves a chat at `/chats/ID`, and in strict mode at `/strict#ID`, once it is deployed. */
export const buildApp = async (t: Test, env: NodeJS.ProcessEnv) => {
  const folder = createProject()
  const runNext = (command: string, ...flags: string[]): Cli => {
    const args = [join(folder, 'node_modules/next/dist/bin/next'), command, folder, ...flags]
    const settings = { ...env, NODE_ENV: 'production', NODE_OPTIONS: '', NEXT_TELEMETRY_DISABLED: '1' }
    const next = new Cli(args, settings, undefined, process.execPath)
    t.teardown(() => next.kill())
    return next
  }
  const { code, stdout, stderr } = await runNext('build', '--turbopack').ended
  if (code !== 0) throw new Error(`next build has failed:\n${stdout}\n${stderr}`)

  const files: Record<string, string> = {
    '/strict': '<!doctype html><meta charset="utf-8"><main></main><script src="/strict.js"></script>',
    '/strict.js': await bundleStrictMode(folder, env),
  }
  let port = 0
  /** By method: takes the next request to the chat route, as a function that lets it pass. */
  const traps = new Map<string, (pass: () => void) => void>()
  const balancer = await serve(t, (request, response) => {
    const { url: path = '', method = '' } = request
    if (path in files) return void response.end(files[path])
    const pass = (): void => forward(request, response, `http://${host}:${port}${path}`, { agent: false })
    const trap = path.startsWith('/api/chat') ? traps.get(method) : undefined
    if (!trap) return pass()
    traps.delete(method)
    trap(pass)
  })
  balancer.server.keepAliveTimeout = 0

  return {
    url: `http://${balancer.host}`,

    /** Starts a new process, and sends all further requests to it. */
    async deploy(): Promise<Cli> {
      const newPort = await freePort()
      const server = runNext('start', '--hostname', host, '--port', `${newPort}`)
      await server.shows(/Ready/)
      port = newPort
      return server
    },

    /**
     * Runs `action`, and delays the request with this method that it causes. Returns the function that lets it pass.
     */
    async hold(method: string, action: () => Promise<void>): Promise<() => void> {
      let held: (() => void) | undefined
      traps.set(method, (pass) => {
        held = pass
      })
      await action()
      return await until(`a ${method} request`, () => held)
    },
  }
}
