// Compares the public surface with the listings in this folder, so that each change of it shows in a diff.
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Extractor, ExtractorConfig } from '@microsoft/api-extractor'
import type { Command } from 'commander'
import { type Test, test } from 'tap'
import { families } from '../../../src/server/admin/metrics.js'
import { optionNames, specOf } from '../../../src/server/config/options.js'
import { toVariableName } from '../../../src/server/config/sources.js'
import { errorTable } from '../../../src/shared/errors.js'
import { readText, root } from '../../support/paths.js'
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

const entries = {
  carillon: 'index',
  client: 'sdk/client/index',
  react: 'sdk/react/index',
  'socket-io': 'sdk/socket-io/index',
  token: 'sdk/token/index',
  streams: 'sdk/streams/index',
  'ai-sdk': 'sdk/ai-sdk/index',
  'ai-sdk-react': 'sdk/ai-sdk/react',
  'ai-sdk-vue': 'sdk/ai-sdk/vue',
}

test('the exports and their types are as listed', (t) => {
  const folder = t.testdir({ 'package.json': readText('package.json') })
  const tsc = ['node_modules/typescript/bin/tsc', '-p', 'tsconfig.build.json', '--outDir', folder]
  execFileSync(process.execPath, tsc, { cwd: root })
  // names.txt lists the options. Their table would add every help text to the report.
  writeFileSync(
    join(folder, 'src/server/config/options.d.ts'),
    "export type Options = Record<string, 'see names.txt'>\nexport declare const defaults: Options\n",
  )
  for (const [name, entry] of Object.entries(entries)) {
    const path = join(folder, `src/${entry}.d.ts`)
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
          // The root entry has the whole client, so only its report needs the types that exports refer to.
          includeForgottenExports: name === 'carillon',
        },
      },
    })
    Extractor.invoke(config, {
      localBuild: true,
      messageCallback: (message) => Object.assign(message, { handled: true }),
    })
    const report = readFileSync(join(folder, `${name}.api.md`), 'utf8')
    // The report's comments say only what is documented, which is no change of the surface.
    checkListing(t, `${name}.api.md`, report.replace(/^ *\/\/.*\n/gm, ''))
  }
  t.end()
})
