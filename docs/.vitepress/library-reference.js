// Generates the reference of the libraries from their doc comments, into public/api, which VitePress copies to the site.
// It fails on a dead link in a comment of the JavaScript library.
import { execFileSync } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { Application, CommentTag, Converter, ReflectionKind } from 'typedoc'

const here = import.meta.dirname
const root = join(here, '../..')
const output = join(here, 'public/api')

/** Lists arrow functions as functions instead of variables, and removes the entry points that export nothing. */
const tidy = (project) => {
  for (const { type, comment } of project.getReflectionsByKind(ReflectionKind.Variable)) {
    const isFunction = type?.declaration?.signatures !== undefined
    if (isFunction) comment?.blockTags.push(new CommentTag('@group', [{ kind: 'text', text: 'Functions' }]))
  }
  for (const entryPoint of project.getReflectionsByKind(ReflectionKind.Module)) {
    if (!entryPoint.children) project.removeReflection(entryPoint)
  }
}

/** Documents the published declarations of each entry point, under the name by which an application imports it. */
const documentJavaScript = async () => {
  const { name, exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const entries = Object.entries(exports).filter(([, { types }]) => types)
  const importNames = new Map(entries.map(([path, { types }]) => [join(root, types), path.replace('.', name)]))

  const app = await Application.bootstrap({
    name: 'Carillon for JavaScript',
    entryPoints: [...importNames.keys()],
    tsconfig: join(here, 'tsconfig.reference.json'),
    readme: 'none',
    disableSources: true,
    excludeExternals: true,
    includeHierarchySummary: false,
    validation: { invalidLink: true, notExported: false },
    navigationLinks: { Manual: `${process.env.SITE_BASE ?? ''}/` },
  })
  app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => tidy(project))
  const entryPoints = app.getEntryPoints()
  for (const entryPoint of entryPoints) entryPoint.displayName = importNames.get(entryPoint.sourceFile.fileName)
  // An export is documented under the first entry point that has it, and `carillon` repeats those of the others.
  const project = app.converter.convert(entryPoints.toSorted((a, b) => b.displayName.length - a.displayName.length))
  app.validate(project)
  await app.generateDocs(project, join(output, 'javascript'))
  if (app.logger.hasErrors() || app.logger.hasWarnings()) throw new Error('correct the doc comments that TypeDoc names')
}

const documentPython = () => {
  const venv = join(here, 'cache/python')
  const options = { stdio: 'inherit', env: { ...process.env, PYTHONPATH: join(root, 'src/sdk/python') } }
  const createVenv = join(root, 'test/interop/python/create-venv.sh')
  execFileSync(createVenv, ['python3', join(here, 'requirements.txt'), venv], { stdio: 'inherit' })

  const modules = ['carillon', 'carillon.aio', 'carillon.opentelemetry']
  const folders = ['--template-directory', join(here, 'pdoc'), '--output-directory', join(output, 'python')]
  const flags = ['--docformat', 'markdown', '--no-show-source', ...folders]
  execFileSync(join(venv, 'bin/python'), ['-B', '-m', 'pdoc', ...flags, ...modules], options)
}

rmSync(output, { recursive: true, force: true })
await documentJavaScript()
documentPython()
