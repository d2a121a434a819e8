import { existsSync, readdirSync } from 'node:fs'
import { posix, sep } from 'node:path'
import { test } from 'tap'
import ts from 'typescript'
import { compare } from '../support/compare.js'
import { fromRoot, readText } from '../support/paths.js'

interface Source {
  readonly file: string
  readonly text: string
  /** Packages by their name, and our files by their path. Imports of types count. */
  readonly imports: readonly string[]
}

const sourceOf = (file: string): Source => {
  const text = readText(file)
  const imports = ts
    .preProcessFile(text)
    .importedFiles.map(({ fileName }) =>
      fileName.startsWith('.') ? posix.join(posix.dirname(file), fileName).replace(/\.js$/, '.ts') : fileName,
    )
  return { file, text, imports }
}

const sources = ['src', 'bin', 'bench'].flatMap((folder) =>
  readdirSync(fromRoot(folder), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.ts'))
    .map((name) => sourceOf(posix.join(folder, ...name.split(sep)))),
)

const frontEnds = new Set(sources.flatMap(({ file }) => /^src\/server\/protocols\/[^/]+\//.exec(file) ?? []))

/**
 * A place may import itself and the places of later rows. Places of one row do not import each other. No place may
 * import a file that has no layer, such as one in `test/`.
 */
const layers = [
  ['bench/compare/'],
  ['bin/'],
  ['bench/'],
  ['src/tools/cli/'],
  ['src/tools/verify/'],
  ['src/index.ts', 'src/sdk/socket-io/'],
  ['src/sdk/ai-sdk/'],
  ['src/server/node/', 'src/sdk/react/'],
  ['src/server/config/', 'src/server/outbox/', 'src/server/webhooks/'],
  [...frontEnds, 'src/server/admin/'],
  ['src/server/protocols/', 'src/server/auth/'],
  ['src/server/http/', 'src/server/cluster/'],
  ['src/server/runtime/', 'src/server/admin/page/'],
  ['src/server/json/', 'src/sdk/streams/', 'src/sdk/token/'],
  ['src/core/mesh/', 'src/core/observer/', 'src/core/jetstream/', 'src/sdk/client/'],
  ['src/core/cluster/'],
  ['src/core/engine.ts'],
  ['src/core/ephemeral/'],
  ['src/core/replicated-log.ts'],
  ['src/core/occupancy/'],
  ['src/core/admission.ts', 'src/core/delivery/', 'src/core/presence/'],
  ['src/core/publish-window.ts', 'src/core/retention/'],
  ['src/core/memory/'],
  ['src/core/channels/'],
  ['src/core/'],
  ['src/core/log/'],
  ['src/shared/'],
]

const places = layers.flat().sort((a, b) => b.length - a.length)
const placeOf = (file: string): string | undefined => places.find((place) => file.startsWith(place))
const layerOf = (place: string | undefined): number => layers.findIndex((row) => row.includes(place ?? ''))

test('each file imports only from lower layers', (t) => {
  const upward = sources.flatMap(({ file, imports }) =>
    imports
      .filter((target) => target.endsWith('.ts') && placeOf(target) !== placeOf(file))
      .filter((target) => layerOf(placeOf(target)) <= layerOf(placeOf(file)))
      .map((target) => `${file} imports ${target}`),
  )
  t.strictSame(upward, [])
  t.strictSame(
    sources.filter(({ file }) => placeOf(file) === undefined).map(({ file }) => file),
    [],
    'every file has a layer',
  )
  t.end()
})

test('Tryton has one entry point', (t) => {
  const folder = 'src/server/protocols/tryton/'
  const imported = sources.flatMap(({ file, imports }) => (file.startsWith(folder) ? [] : imports))
  t.strictSame([...new Set(imported.filter((target) => target.startsWith(folder)))], [`${folder}index.ts`])
  t.end()
})

test('there are no circular imports', (t) => {
  const importsOf = new Map(sources.map(({ file, imports }) => [file, imports]))
  const done = new Set<string>()
  const circles: string[] = []
  const visit = (file: string, path: readonly string[]): void => {
    if (path.includes(file)) circles.push([...path.slice(path.indexOf(file)), file].join(' > '))
    else if (!done.has(file)) for (const target of importsOf.get(file) ?? []) visit(target, [...path, file])
    done.add(file)
  }
  for (const { file } of sources) visit(file, [])
  t.strictSame(circles, [])
  t.end()
})

const pureFolders = ['src/core/', 'src/shared/', 'src/sdk/client/core/', 'src/tools/verify/checker/']
const isPure = (file: string): boolean => pureFolders.some((folder) => file.startsWith(folder))

/** Biome forbids the other impure globals in these folders, such as `Date` and `setTimeout`. */
const impureNames = /^(?:Math\.random|crypto\.\w+|globalThis\.\w+)$/

const isImpure = (node: ts.Node): boolean =>
  node.kind === ts.SyntaxKind.AsyncKeyword ||
  ts.isAwaitExpression(node) ||
  (ts.isPropertyAccessExpression(node) && impureNames.test(node.getText()))

test('pure folders have no random numbers, no waiting, and no imports from outside', (t) => {
  const offences: string[] = []
  for (const { file, text, imports } of sources.filter(({ file }) => isPure(file))) {
    for (const target of imports) if (!isPure(target)) offences.push(`${file} imports ${target}: pass it in instead`)
    const visit = (node: ts.Node): void => {
      if (isImpure(node)) offences.push(`${file} uses ${node.getText()}: take it as an input, or return an effect`)
      ts.forEachChild(node, visit)
    }
    visit(ts.createSourceFile(file, text, ts.ScriptTarget.ES2023, true))
  }
  t.strictSame(offences, [])
  t.end()
})

test('no file is marked as unfinished', (t) => {
  const offending = sources.filter(({ text }) => /\b(TODO|FIXME)\b/.test(text))
  t.strictSame(
    offending.map(({ file }) => file),
    [],
  )
  t.end()
})

test('ARCHITECTURE.md and the READMEs beside the code name only files and folders that exist', (t) => {
  const readmes = readdirSync(fromRoot('src'), { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('README.md'),
  )
  const text = ['ARCHITECTURE.md', 'bench/README.md', ...readmes.map((name) => `src/${name}`)]
    .map((file) => readText(file))
    .join('\n')
  const named = [...text.matchAll(/`([\w-]+\/[\w/.-]*)`/g)].map(([, path = '']) => path)
  compare(t, named.length, '>', 0)
  t.strictSame(
    named.filter((path) => !existsSync(fromRoot(path)) && !existsSync(fromRoot('src', path))),
    [],
  )
  t.end()
})

test('a table of files in a README names only files that lie beside it', (t) => {
  const readmes = readdirSync(fromRoot('src'), { recursive: true, encoding: 'utf8' })
    .map((name) => posix.join('src', ...name.split(sep)))
    .filter((file) => file.endsWith('/README.md'))
  const named = readmes.flatMap((file) => {
    const firstCells = readText(file).match(/^\| `[^|]*/gm) ?? []
    const names = firstCells.join().match(/(?<=`)[\w-]+\.(?:ts|py)(?=`)/g) ?? []
    return names.map((name) => posix.join(posix.dirname(file), name))
  })
  compare(t, named.length, '>', 0)
  t.strictSame(
    named.filter((path) => !existsSync(fromRoot(path))),
    [],
  )
  t.end()
})
