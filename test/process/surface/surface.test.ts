// Compares the public surface with the listings in this folder, so that each change of it shows in a diff.
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Extractor, ExtractorConfig } from '@microsoft/api-extractor'
import type { Command } from 'commander'
import { type Test, test } from 'tap'
import { families } from '../../../src/server/admin/metrics.js'
import { optionNames, specOf } from '../../../src/server/config/options.js'
import { toVariableName } from '../../../src/server/config/variables.js'
import { errorTable } from '../../../src/shared/errors.js'
import { fromRoot, readText } from '../../support/paths.js'
import { wholeProgram } from '../../support/program.js'
import { expectGenerated } from '../../support/recorded.js'
import { startNode } from '../../support/test-nodes.js'

const checkListing = (t: Test, name: string, text: string): void =>
  expectGenerated(t, `test/process/surface/${name}`, text)

/** Lists commands with their own flags. The options of a node have a section of their own. */
const listCommands = (command: Command, parents = ''): readonly string[] => {
  const name = parents + [command.name(), ...command.aliases()].join('|')
  const nodeFlags = command.options.some(({ long }) => long === '--retention-count') ? optionNames : []
  const own = command.options.filter((option) => !nodeFlags.some((each) => each === option.attributeName()))
  return [
    `${name} ${command.usage()}`,
    ...own.map(({ flags }) => `${name} ${flags}`),
    ...command.commands.flatMap((each) => listCommands(each, `${name} `)),
  ]
}

test('routes, commands, options, error codes, metrics and Python names are as listed', async (t) => {
  const { routes } = (await startNode(t)).http.server.context.router
  const sections = {
    Routes: routes.map(({ path, methods }) => `${path} ${methods.join(' ')}`),
    Commands: listCommands(wholeProgram),
    Options: optionNames.map((name) => {
      const { kind, choices, default: value } = specOf(name)
      return `${name} ${toVariableName(name)} ${choices?.join('|') ?? kind} ${JSON.stringify(value)}`
    }),
    'Error codes': Object.entries(errorTable).map(([code, { status }]) => `${code} ${status}`),
    Metrics: families.map((each) => `${each.name}${'labels' in each ? `{${each.labels}}` : ''} ${each.type}`),
    Python: readText('src/sdk/python/carillon/__init__.py').split('__all__')[1]?.match(/\w+/g) ?? [],
  }
  const texts = Object.entries(sections).map(([title, lines]) => `# ${title}\n${lines.toSorted().join('\n')}\n`)
  checkListing(t, 'names.txt', texts.join('\n'))
})

/** The declaration file of each entry point, by the name of its report. */
const entries = Object.entries<{ types?: string }>(JSON.parse(readText('package.json')).exports).flatMap(
  ([path, { types }]) => (types ? [[path.slice(2).replace(/\W/g, '-') || 'carillon', types] as const] : []),
)

/** Returns API Extractor's report of an entry point: its exports, and the declarations that they refer to. */
const createReport = (folder: string, name: string, path: string): string => {
  const config = ExtractorConfig.prepare({
    configObjectFullPath: undefined,
    packageJsonFullPath: join(folder, 'package.json'),
    configObject: {
      projectFolder: folder,
      mainEntryPointFilePath: path,
      newlineKind: 'lf',
      compiler: { overrideTsconfig: { files: [path], compilerOptions: { module: 'nodenext', types: [] } } },
      apiReport: {
        enabled: true,
        reportFileName: name,
        reportFolder: folder,
        reportTempFolder: join(folder, 'reports'),
        includeForgottenExports: true,
      },
    },
  })
  Extractor.invoke(config, {
    localBuild: true,
    messageCallback: (message) => Object.assign(message, { handled: true }),
  })
  // The report's comments say only what is documented, which is no change of the surface.
  return readFileSync(join(folder, `${name}.api.md`), 'utf8').replace(/^ *\/\/.*\n/gm, '')
}

/** Lists the top-level declarations, such as `class Client`. A report adds `_2` to a name that is also a global. */
const listDeclarations = (text: string): readonly string[] =>
  Array.from(
    text.matchAll(/^(?:export |declare |abstract )*(class|const|let|function|enum|namespace|interface|type) (\w+)/gm),
    ([, kind, name = '']) => `${kind} ${name.replace(/_\d$/, '')}`,
  )

/** Splits a report into its declarations. Each begins in the first column, after an empty line. */
const splitReport = (report: string): readonly string[] => report.split(/(?<=\n\n)(?=\S)/)

/** A renamed declaration has its `export` on a line of its own. */
const isExport = (part: string): boolean => /^export /m.test(part)

test('the published types are as listed, and have nothing else', async (t) => {
  const folder = t.testdir({ 'package.json': readText('package.json') })
  const dist = join(folder, 'dist')
  const { buildTypes } = await import(pathToFileURL(fromRoot('build.mjs')).href)
  await buildTypes(dist)

  const reports = new Map(entries.map(([name, types]) => [name, createReport(folder, name, join(folder, types))]))
  const parts = [...reports.values()].flatMap(splitReport)
  const exported = new Set(parts.filter(isExport).flatMap(listDeclarations))
  const ofRoot = new Set(listDeclarations(reports.get('carillon') ?? ''))
  for (const [name, report] of reports) {
    // The root entry has the whole client, so the other listings leave out the client's types that they only refer to.
    const isOwn = (part: string): boolean =>
      name === 'carillon' || isExport(part) || !listDeclarations(part).some((each) => ofRoot.has(each))
    checkListing(t, `${name}.api.md`, splitReport(report).filter(isOwn).join(''))
  }

  const files = readdirSync(dist, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.d.ts'))
  const declared = files.flatMap((file) => listDeclarations(readFileSync(join(dist, file), 'utf8')))
  const reported = new Set(parts.flatMap(listDeclarations))
  const isType = (declaration: string): boolean => /^(interface|type) /.test(declaration)
  t.strictSame(
    declared.filter((each) => !reported.has(each)),
    [],
    'the API needs every declaration',
  )
  t.strictSame(
    declared.filter((each) => !isType(each) && !exported.has(each)),
    [],
    'every class, function and constant is an export of an entry point',
  )
})
