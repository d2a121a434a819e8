// Builds dist/. It needs no shell, so it works on Windows, too.
//
//   node build.mjs           the program, its types, the pages, and the client library for browsers
//   node build.mjs tests     the same without types, and the tests
//   node build.mjs prepare   for npm: builds, unless `npx` runs a program that is built already
//   node build.mjs prepack   for npm: builds, and adapts package.json for the tarball; `postpack` restores it
import { spawnSync } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const { build } = await import('esbuild').catch((error) => {
  if (error.code !== 'ERR_MODULE_NOT_FOUND') throw error
  console.error('The build tools are not installed. Run `npm ci` in the checkout first.')
  process.exit(1)
})

process.chdir(fileURLToPath(new URL('.', import.meta.url)))

const pages = join('src', 'server', 'admin', 'page')

/** Returns the paths of all files below a folder, without the programs that are installed for tests. */
export const filesIn = (folder) =>
  (existsSync(folder) ? readdirSync(folder, { withFileTypes: true }) : [])
    .filter(({ name }) => !['node_modules', 'conda', 'installed'].includes(name))
    .flatMap((entry) => (entry.isDirectory() ? filesIn(join(folder, entry.name)) : join(folder, entry.name)))

/** Replaces a file in one step, and only if it differs. Running nodes and tests load their files from dist/. */
const replace = (path, text) => {
  if (existsSync(path) && readFileSync(path, 'utf8') === text) return
  mkdirSync(dirname(path), { recursive: true })
  const draft = `${path}.${process.pid}`
  writeFileSync(draft, text, { mode: text.startsWith('#!') ? 0o755 : 0o644 })
  renameSync(draft, path)
}

/** Returns the package's version with the commit, which comes from git or, as in an image, from `SOURCE_COMMIT`. */
const readVersion = () => {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
  const describe = ['describe', '--always', '--dirty', '--abbrev=7', '--exclude=*']
  const { stdout } = existsSync('.git') ? spawnSync('git', describe, { encoding: 'utf8' }) : {}
  const commit = stdout?.trim() || process.env.SOURCE_COMMIT?.slice(0, 7)
  return commit ? `${version}+${commit}` : version
}

const define = { BUILD_VERSION: JSON.stringify(readVersion()) }

const emit = async (options) => {
  const { outputFiles } = await build({
    ...options,
    absWorkingDir: process.cwd(),
    define,
    write: false,
    logLevel: 'warning',
  })
  for (const { path, text } of outputFiles) replace(path, text)
  return outputFiles.map(({ path }) => path)
}

/** Removes the output of deleted sources. */
const removeOthers = (folders, built) => {
  for (const path of folders.flatMap((folder) => filesIn(join('dist', folder)))) {
    const script = path.replace(/\.(d\.ts|js\.map)$/, '.js')
    if (script.endsWith('.js') && !built.includes(resolve(script))) rmSync(path, { force: true })
  }
}

/** Strips the types of these folders. `npm run check` checks the types. */
const compile = async (folders, sourcemap = 'linked') => {
  const sources = folders.flatMap(filesIn).filter((path) => path.endsWith('.ts'))
  const options = { outdir: 'dist', outbase: '.', format: 'esm', target: 'node26', sourcemap }
  removeOthers(folders, await emit({ ...options, entryPoints: sources, sourcesContent: false }))
}

/**
 * Loads packages and node:http with `require`. For an `import`, Node.js reads a CommonJS file twice, and loads
 * everything that node:http has a getter for.
 */
const requirePackages = {
  name: 'require-packages',
  setup(plugin) {
    const js = "import Module from 'node:module'; const requirePackage = Module.createRequire(import.meta.url);"
    plugin.initialOptions.banner = { js }
    plugin.onResolve({ filter: /^(?:node:http$|[\w@][^:]*$)/ }, ({ path, kind }) =>
      kind === 'import-statement' ? { path, namespace: 'required' } : undefined,
    )
    plugin.onLoad({ filter: /./, namespace: 'required' }, ({ path }) => ({
      contents: `module.exports = requirePackage('${path}')`,
    }))
  },
}

/**
 * Joins the executable into a few files, because Node.js takes a millisecond to load each module. Its parts lie as deep
 * in dist/ as the folders of src/server/, so the relative path by which a node finds its pages stays right.
 */
const bundleExecutable = async () => {
  const output = { outdir: 'dist/bin', chunkNames: 'parts/[name]/[hash]', sourcemap: 'linked', sourcesContent: false }
  const options = {
    bundle: true,
    splitting: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    target: 'node26',
  }
  removeOthers(
    ['bin'],
    await emit({ ...output, ...options, plugins: [requirePackages], entryPoints: ['bin/carillon.ts'] }),
  )
}

/**
 * Members of the client's state machine whose names the minifier may shorten. None of them may appear in the public API,
 * in JSON, or as a quoted property name.
 */
const internalMembers = [
  'awaitedCall',
  'callsBefore',
  'canRenew',
  'computeBackoffMs',
  'evaluate',
  'guardedChannels',
  'hasFailed',
  'isFromNode',
  'isOnRequest',
  'network',
  'pageReturns',
  'recordDisconnect',
  'refreshMs',
  'reserveRetry',
  'retryMs',
  'scheduleReview',
  'subscriber',
  'tokenCall',
  'wakeAt',
]

const bundleForBrowsers = async () => {
  const options = { bundle: true, minify: true, target: 'es2022' }
  const client = { entryPoints: ['src/sdk/client/browser.ts'], format: 'esm', outfile: 'dist/client/carillon.js' }
  await emit({ ...options, ...client, mangleProps: new RegExp(`^(${internalMembers.join('|')})$`) })

  const pageOptions = { ...options, loader: { '.html': 'copy' }, outdir: 'dist/page' }
  const names = ['page.ts', 'page.css', 'page.html', 'example.ts', 'example.css', 'example.html', 'report.css']
  await emit({ ...pageOptions, entryPoints: names.map((name) => join(pages, name)) })
}

/**
 * Loads the API of TypeScript 6, which version 7 has replaced with a different one. It takes long to load, and the
 * tests' build does without it.
 */
const loadCompiler = () => createRequire(import.meta.url)('typescript')

/** Parses the declarations in `folder`, without the packages that they import. */
const parseDeclarations = (folder, options) => {
  const ts = loadCompiler()
  const paths = filesIn(join(folder, 'src')).filter((path) => path.endsWith('.d.ts'))
  const common = { module: ts.ModuleKind.NodeNext, noResolve: true, types: [], strict: true }
  const program = ts.createProgram(paths, { ...common, ...options })
  return { ts, paths, program, checker: program.getTypeChecker() }
}

/**
 * Replaces the type `Options`, which the sources derive from the table of options, with a plain interface. Each option
 * gets its help text, so that an editor shows it for `createNode`.
 */
const flattenOptions = async (folder) => {
  const { specOf } = await import('./dist/src/server/config/options.js')
  const { ts, program, checker } = parseDeclarations(folder, { lib: ['lib.es5.d.ts'] })
  const path = join(folder, 'src/server/config/options.d.ts')
  const file = program.getSourceFile(path)
  const derived = file.statements.find((statement) => statement.name?.text === 'Options')

  const toCamelCase = (flag) => flag.slice(2).replace(/-(\w)/g, (_, letter) => letter.toUpperCase())
  const declareOption = (option) => {
    const { help, kind, default: value } = specOf(option.name)
    const text = help.replace(/--[a-z][\w-]*/g, (flag) => `\`${toCamelCase(flag)}\``).replaceAll('*/', '*\\/')
    const unit = kind === 'seconds' || kind === 'bytes' ? ` In ${kind}.` : ''
    const defaultText = `${value}` === '' ? '' : ` Default: ${JSON.stringify(value)}.`
    const type = checker.typeToString(checker.getTypeOfSymbol(option), undefined, ts.TypeFormatFlags.NoTruncation)
    return `    /** ${text}${unit}${defaultText} */\n    readonly ${option.name}: ${type};\n`
  }
  const members = checker.getTypeAtLocation(derived).getProperties().map(declareOption)
  const flat = `export interface Options {\n${members.join('')}}`
  replace(path, file.text.slice(0, derived.getStart()) + flat + file.text.slice(derived.end))
}

/** Returns the top-level statements and the imported names that the entry points need, directly or indirectly. */
const findPublicNodes = ({ ts, program, checker }, entryPaths) => {
  const nodes = new Set(entryPaths.flatMap((path) => [...program.getSourceFile(path).statements]))
  const addSymbol = (symbol) => {
    for (const declaration of symbol?.declarations ?? []) {
      nodes.add(ts.findAncestor(declaration, ({ parent }) => parent && ts.isSourceFile(parent)))
      if (ts.isImportSpecifier(declaration)) nodes.add(declaration)
    }
    if (symbol && symbol.flags & ts.SymbolFlags.Alias) addSymbol(checker.getImmediateAliasedSymbol(symbol))
  }
  const visit = (node) => {
    if (ts.isIdentifier(node)) addSymbol(checker.getSymbolAtLocation(node))
    const isExportOfAll = ts.isExportDeclaration(node) && !node.exportClause
    if (isExportOfAll) {
      const [file] = checker.getSymbolAtLocation(node.moduleSpecifier).declarations
      for (const statement of file.statements) nodes.add(statement)
    }
    ts.forEachChild(node, visit)
  }
  // The loop also reaches the nodes that it adds.
  for (const node of nodes) if (node && !ts.isImportDeclaration(node)) visit(node)
  return nodes
}

/**
 * Removes every declaration that the entry points do not need. The compiler declares all that a module exports, also
 * to its neighbors, and such internals would look like API.
 */
const removePrivateTypes = (folder) => {
  const parsed = parseDeclarations(folder, { noLib: true })
  const { ts, paths, program } = parsed
  const { exports } = JSON.parse(readFileSync('package.json', 'utf8'))
  const entries = Object.values(exports).flatMap(({ types }) => types?.replace('./dist/', '') ?? [])
  const entryPaths = [...entries, 'src/sdk/client/browser.d.ts'].map((entry) => join(folder, entry))
  const publicNodes = findPublicNodes(parsed, entryPaths)

  const printStatement = (statement, file) => {
    const bindings = statement.importClause?.namedBindings
    if (!bindings?.elements) return file.text.slice(statement.getStart(file, true), statement.end)
    const names = bindings.elements.filter((name) => publicNodes.has(name)).map((name) => name.getText())
    return statement.getText().replace(bindings.getText(), `{ ${names.join(', ')} }`)
  }
  for (const path of paths.filter((each) => !entryPaths.includes(each))) {
    const file = program.getSourceFile(path)
    const kept = file.statements.filter((statement) => publicNodes.has(statement))
    const references = file.text.match(/^\/\/\/ <reference .*/gm) ?? []
    const lines = [...references, ...kept.map((statement) => printStatement(statement, file))]
    // Without an export statement, a declaration file exports even what has no `export` keyword.
    if (!kept.some(ts.isExportDeclaration)) lines.push('export {};')
    if (kept.length === 0) rmSync(path)
    else replace(path, `${lines.join('\n')}\n`)
  }
}

/** Writes the published type declarations into `folder`, which is dist/ except in a test. */
export const buildTypes = async (folder) => {
  const tsc = join(dirname(createRequire(import.meta.url).resolve('@typescript/native/package.json')), 'bin/tsc')
  const args = [tsc, '-p', 'tsconfig.build.json', '--outDir', folder]
  const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' })
  if (status !== 0) process.exit(status ?? 1)
  await flattenOptions(folder)
  removePrivateTypes(folder)
}

/** Makes the React hooks of the package `carillon-client` import that package's own client. */
const withBundledClient = {
  name: 'with-bundled-client',
  setup(plugin) {
    plugin.onResolve({ filter: /^carillon\/client$/ }, () => ({ path: './carillon.js', external: true }))
  },
}

/** Makes dist/client a package of its own, for pages that need no server. */
const packageClient = async () => {
  const { version, license, author, engines } = JSON.parse(readFileSync('package.json', 'utf8'))
  const manifest = {
    name: 'carillon-client',
    version,
    description: 'Client of Carillon for browsers, React Native and Node.js, with React hooks and without dependencies',
    license,
    author,
    type: 'module',
    sideEffects: false,
    engines,
    exports: {
      '.': { types: './types/client/browser.d.ts', default: './carillon.js' },
      './react': { types: './types/react/index.d.ts', default: './react.js' },
      './streams': { types: './types/streams/index.d.ts', default: './streams.js' },
    },
    peerDependencies: { react: '*' },
    peerDependenciesMeta: { react: { optional: true } },
  }
  replace('dist/client/package.json', `${JSON.stringify(manifest, null, 2)}\n`)

  const hooks = { entryPoints: ['src/sdk/react/index.ts'], outfile: 'dist/client/react.js', external: ['react'] }
  await emit({ ...hooks, bundle: true, format: 'esm', target: 'es2022', plugins: [withBundledClient] })
  const streams = { entryPoints: ['src/sdk/streams/index.ts'], outfile: 'dist/client/streams.js' }
  await emit({ ...streams, bundle: true, format: 'esm', target: 'es2022' })

  rmSync('dist/client/types', { recursive: true, force: true })
  const types = join('dist', 'src', 'sdk')
  const paths = ['client', 'react', 'streams'].flatMap((folder) => filesIn(join(types, folder)))
  for (const path of paths.filter((each) => each.endsWith('.d.ts'))) {
    // The package `carillon` need not be installed.
    const text = readFileSync(path, 'utf8').replaceAll("from 'carillon/client'", "from '../client/browser.js'")
    replace(join('dist/client/types', path.slice(types.length)), text)
  }
}

const buildAll = async () => {
  // These modules keep the names of their sources, so a stack trace is clear without doubling the package's files.
  await compile(['src', 'bench'], false)
  await bundleExecutable()
  await bundleForBrowsers()
  await buildTypes('dist')
  await packageClient()
}

export const buildForTests = async () => {
  await compile(['src', 'bench', 'test'])
  // Coverage is measured for single modules.
  await (process.env.NODE_V8_COVERAGE ? compile(['bin']) : bundleExecutable())
  await bundleForBrowsers()
}

/** Returns the web address of the repository that this is a clone of, without user names and passwords. */
const repositoryUrl = () => {
  const { stdout } = spawnSync('git', ['remote', 'get-url', 'origin'], { encoding: 'utf8' })
  const remote = /^(?:\w+:\/\/)?(?:[^@/]*@)?([\w-]+(?:\.[\w-]+)+)(?::\d+)?[:/]+(.+?)(?:\.git)?\/?$/
  const [, host, path] = remote.exec(stdout?.trim() ?? '') ?? []
  return host && `https://${host}/${path}`
}

/**
 * Rewrites package.json for the tarball or for the checkout. The tarball links to its repository, wherever that is. It
 * has no `prepare` script, which npm would report as an install script.
 */
const writeManifest = ({ url, prepare }) => {
  const { repository, homepage, bugs, ...manifest } = JSON.parse(readFileSync('package.json', 'utf8'))
  const { build, prepare: _, ...scripts } = manifest.scripts
  manifest.scripts = { build, prepare, ...scripts }
  if (url) {
    manifest.repository = { type: 'git', url: `git+${url}.git` }
    manifest.homepage = `${url}#readme`
    manifest.bugs = `${url}/issues`
  }
  writeFileSync('package.json', `${JSON.stringify(manifest, null, 2)}\n`)
}

if (import.meta.filename === realpathSync(process.argv[1] ?? '.')) {
  const [part] = process.argv.slice(2)
  if (part === 'tests') await buildForTests()
  else if (part === 'prepack') {
    await buildAll()
    writeManifest({ url: repositoryUrl() })
  } else if (part === 'postpack') writeManifest({ prepare: 'node build.mjs prepare' })
  else if (part !== 'prepare' || process.env.npm_command !== 'exec' || !existsSync('dist/bin/carillon.js'))
    await buildAll()
}
