import { execFile, spawnSync } from 'node:child_process'
import { cpSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import tap, { test } from 'tap'
import ts from 'typescript'
import { compare } from '../../support/compare.js'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { readExamples, readTooltips } from './examples.js'
import { blockWith, codeBlocks, documents, examplePrograms, read, readExample, root } from './markdown.js'
import { exampleProject, projectWith, reactProjectWith } from './project.js'

const connecting = "import { connect } from 'carillon/client'\n"

/** A part of a program gets the lines that its document has shown before. */
const completed = (code: string): string => {
  const resolvable = code.replace(/'http\S*carillon\.js'/, "'carillon/client'").replace('./realtime', '$&.js')
  if (/^ *import |import\(/m.test(code)) return resolvable
  return `${connecting}${code.includes('connect(') ? '' : 'const bus = connect({ servers: [] })\n'}${code}`
}

const chatGuide = 'docs/guides/ai-chat.md'

/** The chat guide's blocks without imports are options of its route. */
const completedOption = (code: string): string => {
  if (/^import /m.test(code)) return code
  return `import type { ChatRouteOptions } from 'carillon/ai-sdk'
    export const options: Partial<ChatRouteOptions> = {\n${code}}`
}

const findScript = (html: string): string | undefined => /<script type="module">(.*?)<\/script>/s.exec(html)?.[1]

const snippets = documents.flatMap((document) =>
  codeBlocks(read(document)).flatMap(({ language, code, line, excerptOf }) => {
    if (excerptOf) return []
    const script = language === 'html' ? findScript(code) : code
    // This declaration would apply to all other snippets, so it has a test of its own.
    if (code.includes('interface Register')) return []
    const isScript = ['js', 'ts', 'tsx', 'html'].includes(language) && script !== undefined
    return isScript
      ? [
          [
            `${document.replace(/\W/g, '-')}-${line}.${language.startsWith('ts') ? 'tsx' : 'js'}`,
            document === chatGuide ? completedOption(code) : completed(script ?? ''),
          ] as const,
        ]
      : []
  }),
)

// The declarations of Next.js do not compile under these settings. soak/packaging/next.test.ts runs that program.
const programs = examplePrograms.filter((path) => /\.(js|tsx?)$/.test(path) && !read(path).includes("from 'next'"))

/** The scripts of the examples that are web pages. */
const pageScripts = examplePrograms
  .filter((path) => path.endsWith('.html'))
  .map((path) => [`${path.replace(/\W/g, '-')}.js`, completed(findScript(read(path)) ?? '')] as const)

const typeErrors = `${connecting}
interface Order { id: number }
const bus = connect<{ orders: Order; notes: { text: string } }>({ servers: [] })
// @ts-expect-error
bus.publish('orders', { id: 'a' })
// @ts-expect-error
bus.subscribe('order')
// @ts-expect-error
bus.subscribe(['orders', 'notes'], (event) => event.type === 'message' && event.message.id)
// @ts-expect-error
bus.subscribe('orders', (event) => event.message.id)
// @ts-expect-error
connect({ servers: [] }).subscribe<Order>('orders', ({ message }) => message?.text)
// @ts-expect-error
connect({ servers: [], transport: 'websocket' })
connect({ servers: [] }).publish('orders', { id: 1 } as Order)
import('carillon/streams').then(({ readStream }) => readStream(bus, 'response:1'))
`

/** The modules that the routes for Next.js expect from the application. */
const session = `declare module '@/session' {
  export function currentUser(request?: Request): Promise<{ id: string; isEditor: boolean } | undefined>
  export function guestId(request: Request): Promise<string>
}
declare module '@/email' {
  export function sendEmail(userId: string, text: string): Promise<void>
}
declare module '@/members' {
  export function findMemberships(user: string, ids: string[]): Promise<{ id: string; role: string }[]>
  export function addMember(user: string, id: string): Promise<void>
  export function deleteMember(user: string, id: string): Promise<void>
}
declare module '@/permissions' {
  export const authorize: import('carillon/token').TokenRouteOptions['authorize']
}
declare module '@/backend' {
  export const bus: import('carillon/client').Bus
  export const db: import('pg').Pool
}
declare module '@/payments' {
  export function refundOrder(order: string): Promise<string>
}
declare module 'next/server' {
  export function after<T>(task: Promise<T> | (() => T | Promise<T>)): void
}`

/** The modules that the chat guide's blocks and programs import. */
const chatModules = {
  'db.ts': readExample('ai-chat/db.ts'),
  'tools.ts': readExample('ai-chat/tools.ts'),
  'chat.d.ts': `import type { ChatRouteOptions } from 'carillon/ai-sdk'
    export const user: ChatRouteOptions['user']
    export const load: ChatRouteOptions['load']
    export const save: ChatRouteOptions['save']
    export const respond: ChatRouteOptions['respond']`,
}

tap.before(async () => {
  const { buildTypes } = await import(pathToFileURL(join(root, 'build.mjs')).href)
  await buildTypes('dist')
})

test('the application of the tutorial compiles', (t) => {
  const options = { cwd: exampleProject(t), encoding: 'utf8' } as const
  const { status, stdout } = spawnSync(process.execPath, ['node_modules/typescript/bin/tsc'], options)
  t.strictSame({ status, stdout }, { status: 0, stdout: '' })
  t.end()
})

const hookTypeErrors = `
import { useBus, useLiveData, useSubscription, useThrottledPublish } from 'carillon/react'
const x: number | undefined = useSubscription('doc:1:cursors').messages[0]?.message.x
useSubscription(['chat:1', 'user:1'], (event) => event.channel === 'chat:1' && event.message.text)
useSubscription(x ? 'chat:1' : null).messages[0]?.message.text
useSubscription({ channels: 'chat:1', patterns: ['user:4*'] }, (event) => event.channel === 'user:4' && event.message.notification)
// @ts-expect-error
useSubscription('doc:1:cursor')
// @ts-expect-error
useSubscription('chat:1').messages[0]?.message.x
// @ts-expect-error
useSubscription({ patterns: 'metric:*' }).messages[0]?.message.text
// @ts-expect-error
useSubscription('chat:1', (event) => event.message.text)
// @ts-expect-error
useSubscription('chat:1', () => {}, { limit: 1 })
// @ts-expect-error
useLiveData('users:1', '/api')
// @ts-expect-error
useThrottledPublish('doc:1:cursors')({ x: 1 })
// @ts-expect-error
useBus().publish('chat:1', { text: 1 })
`

test("the React guide's declaration of channels types its components, and refuses wrong names and messages", (t) => {
  const blocks = codeBlocks(read('docs/guides/react.md')).filter(({ excerptOf }) => !excerptOf)
  const compilerOptions = { strict: true, noEmit: true, skipLibCheck: true, module: 'preserve', jsx: 'react-jsx' }
  const cwd = reactProjectWith(t, {
    ...Object.fromEntries(blocks.map(({ line, code }) => [`line-${line}.tsx`, code])),
    'cursors.tsx': readExample('live-cursors/board.tsx'),
    'errors.ts': hookTypeErrors,
    'tsconfig.json': JSON.stringify({ compilerOptions: { ...compilerOptions, target: 'es2022', types: [] } }),
  })
  for (const folder of [root, cwd]) {
    const tsc = join(folder, 'node_modules/typescript/bin/tsc')
    const { status, stdout } = spawnSync(process.execPath, [tsc], { cwd, encoding: 'utf8' })
    t.strictSame({ status, stdout }, { status: 0, stdout: '' }, tsc)
  }
  t.end()
})

const recipeChannels = `
import 'carillon/react'
import { useSubscription } from 'carillon/react'
declare module 'carillon/react' {
  interface Register {
    channels: {
      [changes: \`board:\${string}:changes\`]: { version: number }
      [cursors: \`doc:\${string}:cursors\`]: { x: number; y: number }
      [document: \`doc:\${string}\`]: object
      [typing: \`doc:\${string}:typing\`]: { field: string }
    }
  }
}
useSubscription('doc:7:typing').messages[0]?.message.field.length
`

test('the recipes for a board, cursors and an editor compile together with declared channels', (t) => {
  const compilerOptions = { strict: true, noEmit: true, skipLibCheck: true, module: 'preserve', jsx: 'react-jsx' }
  const cwd = reactProjectWith(t, {
    'channels.ts': recipeChannels,
    'use-board.ts': readExample('tanstack-query/use-board.ts'),
    'sync-document.ts': readExample('co-editing/sync-document.ts'),
    'share-carets.ts': readExample('co-editing/share-carets.ts'),
    'editor.tsx': readExample('co-editing/editor.tsx'),
    'cursors.tsx': readExample('live-cursors/board.tsx'),
    'tsconfig.json': JSON.stringify({ compilerOptions: { ...compilerOptions, target: 'es2022', types: [] } }),
  })
  const { status, stdout } = spawnSync(process.execPath, ['node_modules/typescript/bin/tsc'], { cwd, encoding: 'utf8' })
  t.strictSame({ status, stdout }, { status: 0, stdout: '' })
  t.end()
})

/** An example in the published types may use a `bus` without connecting it. */
const withBus = (code: string): string =>
  code.includes('const bus') ? code : `${code}\ndeclare const bus: import('carillon/client').Client\nexport {}`

test('every snippet, program and example in the types compiles under strict, and code with type errors does not', (t) => {
  const examples = readExamples().map(([name, code]) => [name, withBus(code)] as const)
  const files = {
    ...Object.fromEntries([...snippets, ...pageScripts, ...examples]),
    'type-errors.ts': typeErrors,
    'session.d.ts': session,
  }
  const folder = reactProjectWith(t, {
    ...files,
    ...chatModules,
    'realtime.tsx': blockWith('docs/guides/serverless.md', '<CarillonProvider'),
    'bus.ts': readExample('recipes/bus.js'),
  })
  for (const path of programs) cpSync(join(root, path), join(folder, path))
  // These programs import a module of the application from their own folder.
  cpSync(join(folder, 'chat.d.ts'), join(folder, 'docs/examples/ai-chat/chat.d.ts'))
  cpSync(join(folder, 'bus.ts'), join(folder, 'docs/examples/llm-streaming/bus.ts'))
  const settings = {
    strict: true,
    checkJs: true,
    noEmit: true,
    target: 'es2022',
    module: 'nodenext',
    jsx: 'react-jsx',
    types: ['node'],
    paths: { '@/*': [join(folder, '*.ts')] },
  }
  const { options } = ts.convertCompilerOptionsFromJson(settings, folder)
  const names = [...Object.keys(files), ...programs].map((name) => join(folder, name))
  const program = ts.createProgram(names, options)
  const host = { getCanonicalFileName: String, getCurrentDirectory: () => folder, getNewLine: () => '\n' }
  compare(t, snippets.length, '>', 15)
  compare(t, examples.length, '>', 15)
  // The declarations of the AI SDKs need packages that only their own builds have.
  const foreign = /client-programs\/node_modules|node_modules\/@ai-sdk\//
  const checked = program.getSourceFiles().filter(({ fileName }) => !foreign.test(fileName))
  const diagnostics = checked.flatMap((file) => ts.getPreEmitDiagnostics(program, file))
  t.equal(ts.formatDiagnostics(diagnostics, host), '')
  t.end()
})

/** The functions that a user calls first. Each follows a `^` comment, and an overloaded one appears in each form. */
const firstCalls = `
import * as carillon from 'carillon'
import * as chat from 'carillon/ai-sdk'
import * as chatHooks from 'carillon/ai-sdk/react'
import * as chatComposables from 'carillon/ai-sdk/vue'
import * as client from 'carillon/client'
import * as hooks from 'carillon/react'
import * as socketIo from 'carillon/socket.io'
import * as streams from 'carillon/streams'
import * as token from 'carillon/token'
// These are the types of the package carillon-client.
import * as browser from './node_modules/carillon/dist/src/sdk/client/browser.js'

declare const bus: client.Bus
const node = await carillon./*^*/createNode()
client./*^*/connect({ servers: [] })
browser./*^*/connect({ servers: [] })
bus./*^*/publish('a', {})
node./*^*/publish('a', {})
bus./*^*/subscribe('a')
bus./*^*/subscribe('a', () => {})
bus./*^*/subscribe({ patterns: 'a*' })
bus./*^*/subscribe({ patterns: 'a*' }, () => {})
bus./*^*/history('a')
bus./*^*/history({ patterns: 'a*' })
bus./*^*/presence('a')
carillon./*^*/signToken({}, 'secret')
token./*^*/signToken({}, 'secret')
token./*^*/createTokenRoute({ secret: '', user: () => 'a' })
hooks./*^*/CarillonProvider({ bus, user: 'a' })
hooks./*^*/useBus()
hooks./*^*/useConnectionStatus()
hooks./*^*/useLiveData('a', '/a')
hooks./*^*/usePresence('a')
hooks./*^*/useSubscription('a')
hooks./*^*/useSubscription('a', () => {})
hooks./*^*/useThrottledPublish('a')
streams./*^*/writeStream(bus, 'a')
streams./*^*/readStream(bus, 'a')
chat./*^*/createChatRoute({} as chat.ChatRouteOptions)
new chat./*^*/CarillonChatTransport({ bus })
chatHooks./*^*/useCarillonChat({ id: 'a' })
chatComposables./*^*/useCarillonChat({ id: 'a', bus })
socketIo./*^*/createAdapter(bus)
`

test('an editor shows an example for each function that a user calls first', (t) => {
  const folder = reactProjectWith(t, { 'calls.ts': firstCalls })
  const tooltips = readTooltips(folder, 'calls.ts')
  compare(t, tooltips.length, '>', 25)
  for (const { name, ...tooltip } of tooltips) t.strictSame(tooltip, { hasExample: true, deadLinks: [] }, name)
  t.end()
})

test('esbuild bundles a program as ESM and as CommonJS, which ends by itself', async (t) => {
  const { url } = await startNode(t)
  const folder = projectWith(t, {
    'main.ts': `${connecting}
      const main = async () => {
        const bus = connect({ servers: ['${url}'] })
        await using subscription = bus.subscribe('a')
        await subscription.ready
        await bus.publish('a', { text: 'hello' })
        for await (const { message } of subscription) return console.log(message?.text)
      }
      main()`,
    'typed.ts': blockWith('docs/guides/javascript.md', 'await using').replace('http://127.0.0.1:7400', url),
  })
  const cases = [
    ['main.ts', 'esm', 'node', 'hello\n'],
    ['main.ts', 'cjs', 'node', 'hello\n'],
    ['main.ts', 'esm', 'browser', 'hello\n'],
    ['main.ts', 'cjs', 'browser', 'hello\n'],
    ['typed.ts', 'esm', 'node', ''],
  ] as const
  for (const [entry, format, platform, output] of cases) {
    const outfile = join(folder, format === 'esm' ? 'out.mjs' : 'out.cjs')
    const options = { entryPoints: [join(folder, entry)], bundle: true, target: 'es2022', format, platform, outfile }
    t.strictSame((await build(options)).warnings, [])
    // The bundle must not depend on the folder of the project.
    const args = [`--input-type=${format === 'esm' ? 'module' : 'commonjs'}`]
    const running = promisify(execFile)(process.execPath, args, { cwd: '/', timeout: waitLimitMs })
    running.child.stdin?.end(readFileSync(outfile))
    t.strictSame(await running, { stdout: output, stderr: '' }, `${entry} as ${format} for ${platform}`)
  }
})
