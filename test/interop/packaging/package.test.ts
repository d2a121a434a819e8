import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { buildSync } from 'esbuild'
import { test } from 'tap'
import ts from 'typescript'
import { optionNames } from '../../../src/server/config/options.js'
import { Cli, run } from '../../support/cli.js'
import { compare } from '../../support/compare.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { expectStatus } from '../../support/request.js'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { linksOf } from '../docs/markdown.js'
import { emptyFolder, install, pack } from './installed.js'
import { manifest, root } from './repository.js'

const allowed = [
  /^dist\/(src|bin)\/[\w/-]+\.js$/,
  /^dist\/bench\/[\w-]+\.js$/,
  /^dist\/bin\/[\w/-]+\.js\.map$/,
  /^dist\/src\/[\w/-]+\.d\.ts$/,
  /^dist\/client\/carillon\.js$/,
  /^dist\/page\/(page|example)\.(js|css|html)$/,
  /^dist\/page\/report\.css$/,
  // ARCHITECTURE.md and the READMEs of the core link to these sources.
  /^src\/core\/(channels\/ring-buffer|log\/floors|log\/lamport-ordered-log|mesh\/gossip)\.ts$/,
  /^src\/sdk\/tryton\/carillon_bus\.py$/,
  /^src\/sdk\/python\/(pyproject\.toml|PYPI\.md)$/,
  /^src\/sdk\/python\/carillon\/\w+\.py$/,
  /^src\/sdk\/python\/carillon\/py\.typed$/,
  /^docs\/deploy\/(carillon\.service|kubernetes\.yaml|compose\.jetstream\.yaml|nats\.conf)$/,
  /^docs\/deploy\/helm\/(Chart\.yaml|values\.yaml|values\.schema\.json|files\/(alerts\.yml|grafana\.json|options\.txt))$/,
  /^docs\/deploy\/helm\/(files\/test\.mjs|templates\/tests\/pod\.yaml)$/,
  /^docs\/deploy\/helm\/templates\/[\w-]+\.(yaml|tpl|txt)$/,
  /^docs\/deploy\/((tryton-)?(nginx\.conf|haproxy\.cfg)|Caddyfile|traefik(-routes)?\.yml)$/,
  /^docs\/deploy\/(nginx-by-tenant\.conf|values-(alb|istio)\.yaml)$/,
  /^(README|ARCHITECTURE|CONTRIBUTING|RELEASING|CHANGELOG|SECURITY)\.md$/,
  /^(src|bench)\/([\w-]+\/)*README\.md$/,
  /^test\/(simulation\/)?README\.md$/,
  /^docs\/(README\.md|openapi\.yaml)$/,
  /^docs\/(getting-started|guides|migrating|operations|integrations|reference)\/[\w-]+\.md$/,
  /^docs\/examples\/(package\.json|tsconfig\.json|carillon\.toml|start\.js|messages\.ts)$/,
  /^docs\/examples\/[\w-]+\/[\w.-]+\.([jt]sx?|html|css|sql|py|go|java|php|rb|swift|kt|dart)$/,
  /^docs\/images\/[\w-]+\.png$/,
  /^(Dockerfile|compose\.yaml)$/,
  /^(LICENSE|package\.json)$/,
]

/** The size of the installed package, without its dependencies. It is about 8.9 MB. */
const maxUnpackedBytes = 9_000_000

/** Returns the modules that the entry points and the benchmark's load generator import. */
const findNeededModules = (checkout: string): readonly string[] => {
  const entries = [
    'src/index',
    'src/sdk/token/index',
    'src/sdk/socket-io/index',
    'src/sdk/streams/index',
    'src/sdk/react/index',
    'src/sdk/ai-sdk/index',
    'src/sdk/ai-sdk/react',
    'src/sdk/ai-sdk/vue',
    'bench/generator',
  ]
  const { metafile } = buildSync({
    absWorkingDir: checkout,
    entryPoints: entries.map((name) => `dist/${name}.js`),
    bundle: true,
    packages: 'external',
    format: 'esm',
    outdir: 'unused',
    write: false,
    metafile: true,
  })
  return Object.keys(metafile.inputs)
}

const program = `
import 'carillon/opentelemetry'
import { createNode, defaults } from 'carillon'
import { connect, RefusedError } from 'carillon/client'
const node = await createNode({ listen: '127.0.0.1:0', peerListen: '127.0.0.1:0', logLevel: 'silent' })
const bus = connect({ servers: [node.url] })
await bus.publish('a', { n: 1 })
for await (const event of bus.subscribe('a', { from: 'earliest' })) {
  console.log(JSON.stringify([event.message.n, defaults.retentionCount, typeof RefusedError]))
  break
}
await bus.close()
await node.close()
`

const backend = `
import { connect, signToken } from 'carillon'
const main = async (server, secret) => {
  const bus = connect({ servers: [server], token: await signToken({ sub: 'ann', publish: 'a', subscribe: 'a' }, secret) })
  const subscription = bus.subscribe('a')
  await subscription.ready
  await bus.publish('a', { text: 'hello' })
  for await (const { message } of subscription) {
    console.log(message.text)
    break
  }
  await bus.close()
}
main(...process.argv.slice(2))
`

const typed = `
import { createNode, type Node } from 'carillon'
import { connect, type Client } from 'carillon/client'
export const node: Promise<Node> = createNode({ listen: '127.0.0.1:0' }), bus: Client = connect({ servers: ['http://a'] })
// @ts-expect-error Types are there: a number is no address.
export const wrong = createNode({ listen: 1 })
`

const withHooks = `
import { Client } from 'carillon-client'
import { CarillonProvider, useBus } from 'carillon-client/react'
import { readStream } from 'carillon-client/streams'
import { createElement } from 'react'
// @ts-expect-error The types of react-dom are not installed.
import { renderToString } from 'react-dom/server'
const Child = () => String(useBus() instanceof Client && readStream(useBus(), 'a') instanceof ReadableStream)
console.log(renderToString(createElement(CarillonProvider, { servers: ['/push'], user: 'ann' }, createElement(Child))))
`

test('the package, as it would be published', async (t) => {
  const { checkout, tarball, files, unpackedBytes } = pack(t)

  await t.test('the package has the needed files, and few others', (t) => {
    t.strictSame(
      files.filter((file) => !allowed.some((pattern) => pattern.test(file))),
      [],
    )
    for (const pattern of allowed)
      t.ok(
        files.some((file) => pattern.test(file)),
        String(pattern),
      )
    t.strictSame(
      findNeededModules(checkout).filter((file) => !files.includes(file)),
      [],
    )
    compare(t, unpackedBytes, '<=', maxUnpackedBytes)
    t.end()
  })

  await t.test('an editor shows a text for each option of createNode', (t) => {
    const path = join(checkout, 'dist/src/server/node/embedded.d.ts')
    const program = ts.createProgram([path], { module: ts.ModuleKind.NodeNext, types: [] })
    const checker = program.getTypeChecker()
    const module = checker.getSymbolAtLocation(program.getSourceFile(path) as ts.Node) as ts.Symbol
    const type = checker.getDeclaredTypeOfSymbol(
      checker.tryGetMemberInModuleExports('NodeOptions', module) as ts.Symbol,
    )
    const texts = new Map(
      type
        .getProperties()
        .map((option) => [option.name, ts.displayPartsToString(option.getDocumentationComment(checker))]),
    )
    t.strictSame(
      [...texts.keys(), ...optionNames].filter((name) => name !== 'workers' && !texts.get(name)),
      [],
    )
    t.match(texts.get('retentionSeconds'), /In seconds\. Default: 300\.$/)
    t.end()
  })

  await t.test('a stack trace of the executable names the source files, except for a failed system call', (t) => {
    const printStack = (fields: string): string => {
      const fault = `process.stdout.write=()=>console.error(Object.assign(new Error("planted"),${fields}).stack)`
      const preload = ['--import', `data:text/javascript,${encodeURIComponent(fault)}`]
      const args = [...preload, join(checkout, 'dist/bin/carillon.js'), 'completion', 'bash']
      return spawnSync(process.execPath, args, { encoding: 'utf8' }).stderr
    }
    t.match(printStack('{}'), /src\/tools\/cli\/completion\.ts:\d+/)
    t.match(printStack('{syscall:"write"}'), /^Error: planted\n(?! +at )/)
    t.end()
  })

  await t.test('the client is also a package of its own, without dependencies', (t) => {
    const cwd = join(checkout, 'dist/client')
    const { name, dependencies } = JSON.parse(readFileSync(join(cwd, 'package.json'), 'utf8'))
    t.equal(name, 'carillon-client')
    t.equal(dependencies, undefined)
    t.match(spawnSync('npm', ['pack', '--silent'], { cwd, encoding: 'utf8' }).stdout, /^carillon-client-\d\S+\.tgz$/m)

    const app = emptyFolder(t)
    cpSync(cwd, join(app, 'node_modules/carillon-client'), { recursive: true })
    mkdirSync(join(app, 'node_modules/@types'))
    for (const each of ['react', 'react-dom', '@types/react'])
      symlinkSync(join(checkout, 'node_modules', each), join(app, 'node_modules', each))
    writeFileSync(join(app, 'main.mts'), withHooks)
    const tsc = createRequire(import.meta.url).resolve('typescript/bin/tsc')
    const runInApp = (...args: string[]) => spawnSync(process.execPath, args, { cwd: app, encoding: 'utf8' })
    t.equal(runInApp(tsc, '--strict', '--target', 'es2022', '--module', 'nodenext', 'main.mts').stdout, '')
    t.equal(runInApp('main.mjs').stdout, 'true\n', 'its hooks use its own client')
    t.match(readFileSync(join(cwd, 'react.js'), 'utf8'), /^"use client"/)
    t.end()
  })

  await t.test('has every file that its documents link to', (t) => {
    // In a program, a call such as `a[b](c)` would look like a link.
    const hasLinks = (file: string): boolean => file.endsWith('.md') || /^docs\/(?!images\/|examples\/)/.test(file)
    for (const document of files.filter(hasLinks)) {
      const links = linksOf(readFileSync(join(root, document), 'utf8')).filter((link) => !/^(https?:|#)/.test(link))
      for (const link of links) {
        const target = join(dirname(document), link.replace(/#.*/, ''))
        t.ok(files.includes(target), `${document}: ${link}`)
      }
    }
    t.end()
  })

  const folder = install(t, tarball)

  await t.test('links to the repository that it was cloned from, without the password', (t) => {
    const url = 'https://git.example.org/team/carillon'
    t.match(JSON.parse(readFileSync(join(folder, 'node_modules/carillon/package.json'), 'utf8')), {
      repository: { type: 'git', url: `git+${url}.git` },
      homepage: `${url}#readme`,
      bugs: `${url}/issues`,
    })
    t.end()
  })

  const carillon = join(folder, 'node_modules/.bin/carillon')

  await t.test('publint and attw accept it', (t) => {
    // The package has ES modules only.
    for (const [name = '', ...args] of [
      ['publint', tarball, '--strict'],
      ['attw', tarball, '--profile', 'esm-only'],
    ]) {
      const program = join(root, 'test/interop/client-programs/node_modules/.bin', name)
      const { status, stdout, stderr } = spawnSync(program, args, { encoding: 'utf8' })
      t.equal(status, 0, name, { stdout, stderr })
    }
    t.end()
  })

  await t.test('the installed package runs a cluster that delivers messages between nodes', async (t) => {
    const cluster = await ClusterCommand.start(t, 3, carillon)
    const [one = '', two = '', last = ''] = cluster.urls
    const subscriber = new Cli(['subscribe', 'hello', '--server', two, '--count', '1'], {}, undefined, carillon)
    t.teardown(() => subscriber.kill())
    await subscriber.shows(/subscribed to hello/, 'stderr')
    t.match(await run(['publish', 'hello', '{"n":1}', '--server', one], '', {}, carillon), { code: 0, stderr: '' })
    t.match(await subscriber.ended, { code: 0, stdout: /^\{.*"n":1\}.*\n$/ })
    t.match(await run(['health', '--server', last], '', {}, carillon), { code: 0 })
    t.match(await (await expectStatus(fetch(one))).text(), /<script>.+<\/script>/s, 'the status page is there')
    t.match(await (await expectStatus(fetch(`${one}/openapi.yaml`))).text(), /^openapi: 3/m)
    const brief = ['--rate', '10', '--subscribers', '2', '--duration', '1', '--warmup', '1']
    t.match(await run(['bench', '--server', one, ...brief], '', {}, carillon), { code: 0 })
    cluster.cli.interrupt()
    t.equal((await cluster.ended()).code, 130)
  })

  await t.test('is installed globally, and its advice brings the optional packages', async (t) => {
    const prefix = emptyFolder(t)
    const flags = ['--global', '--prefix', prefix, '--prefer-offline', '--no-audit', '--no-fund']
    const global = join(prefix, 'bin/carillon')
    execFileSync('npm', ['install', ...flags, tarball])
    t.equal((await run(['--version'], '', {}, global)).stdout, `${manifest.version}\n`)
    for (const option of ['--jetstream=nats://127.0.0.1:2', '--tryton-listen=postgresql://127.0.0.1:2/site']) {
      const args = ['start', '--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', option]
      const { stderr } = await run(args, '', {}, global)
      const names = /"npm install (.+?)", with --global/.exec(stderr)?.[1]
      if (!names) throw new Error(`no advice: ${stderr}`)
      execFileSync('npm', ['install', ...flags, ...names.split(' ')])
      const node = new Cli(args, {}, undefined, global)
      t.teardown(() => node.kill())
      await t.resolves(node.shows(/refused/i, 'stderr'), `${option} tries to connect`)
    }
  })

  await t.test('has no install script, and leaves the manifest of the checkout as it was', (t) => {
    const manifestIn = (path: string): string => readFileSync(join(path, 'package.json'), 'utf8')
    t.notMatch(manifestIn(join(folder, 'node_modules/carillon')), /"(prepare|(pre|post)?install)":/)
    t.equal(manifestIn(checkout), manifestIn(root))
    t.end()
  })

  await t.test('installs beside other versions of its optional peers, and the adapter says what it needs', (t) => {
    const cwd = emptyFolder(t)
    const dependencies = { carillon: `file:${tarball}`, pg: '8.16.3', 'socket.io': '4.7.5' }
    writeFileSync(join(cwd, 'package.json'), JSON.stringify({ dependencies }))
    execFileSync('npm', ['install', '--prefer-offline', '--no-audit', '--no-fund'], { cwd })
    const input = `import { Server } from 'socket.io'
      import { connect } from 'carillon/client'
      import { createAdapter } from 'carillon/socket.io'
      new Server({ adapter: createAdapter(connect({ servers: ['http://127.0.0.1:2'] })) })`
    const { stderr } = spawnSync(process.execPath, ['--input-type=module'], { cwd, input, timeout: waitLimitMs })
    t.match(String(stderr), /TypeError: the adapter requires Socket\.IO 4\.8/)
    t.end()
  })

  await t.test('esbuild and Vite bundle a backend that signs tokens, publishes and subscribes', async (t) => {
    const jwtSecret = 'k'.repeat(32)
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
    const [entry, outDir] = [join(folder, 'backend.js'), emptyFolder(t)]
    writeFileSync(entry, backend)
    writeFileSync(join(outDir, 'package.json'), '{"type":"module"}')
    const config = { ssr: { noExternal: true }, build: { ssr: entry, outDir, emptyOutDir: false } }
    writeFileSync(join(folder, 'vite.config.js'), `export default ${JSON.stringify(config)}`)
    execFileSync(join(root, 'test/interop/client-programs/node_modules/.bin/vite'), ['build'], { cwd: folder })
    for (const [format, name] of [
      ['esm', 'out.mjs'],
      ['cjs', 'out.cjs'],
    ] as const)
      buildSync({ entryPoints: [entry], bundle: true, platform: 'node', format, outfile: join(outDir, name) })
    for (const name of ['backend.js', 'out.mjs', 'out.cjs']) {
      const result = await run([join(outDir, name), url, jwtSecret], '', {}, process.execPath)
      t.match(result, { code: 0, stdout: /^hello\n$/, stderr: /^$/ }, name)
    }
  })

  await t.test('is built from any folder', (t) => {
    const { status, stderr } = spawnSync(process.execPath, [join(checkout, 'build.mjs'), 'tests'], { cwd: folder })
    t.equal(status, 0, String(stderr))
    t.end()
  })

  await t.test('is imported, as a library and as a client', (t) => {
    writeFileSync(join(folder, 'main.mjs'), program)
    const { status, stdout, stderr } = spawnSync(process.execPath, ['main.mjs'], { cwd: folder, encoding: 'utf8' })
    t.match({ status, stdout, stderr }, { status: 0, stdout: '[1,1000,"function"]\n', stderr: '' })
    t.end()
  })

  await t.test('has types that compile without optional packages, whichever way a project looks for them', (t) => {
    for (const name of ['@nats-io', '@types/node', 'pg', 'socket.io'])
      t.notOk(existsSync(join(folder, 'node_modules', name)), name)
    const tsc = createRequire(import.meta.url).resolve('typescript/bin/tsc')
    const compiles = (source: string, module: string, ...flags: string[]): void => {
      writeFileSync(join(folder, 'main.ts'), source)
      const args = [tsc, '--noEmit', '--strict', '--target', 'es2022', '--module', module, ...flags, 'main.ts']
      const { status, stdout } = spawnSync(process.execPath, args, { cwd: folder, encoding: 'utf8' })
      t.strictSame({ status, stdout }, { status: 0, stdout: '' }, module)
    }
    compiles("export { connect } from 'carillon/client'\nexport { signToken } from 'carillon/token'", 'nodenext')
    for (const module of ['nodenext', 'preserve'])
      compiles(typed, module, '--typeRoots', join(checkout, 'node_modules/@types'), '--types', 'node')
    t.end()
  })
})
