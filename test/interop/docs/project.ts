import { cpSync, mkdirSync, readdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { requireFile } from '../debian.js'

const packages = fromRoot('test/interop/client-programs/node_modules')

/** Makes the folder of a user's project with these files. It has Carillon, Express, React and Vite. */
export const projectWith = (t: Test, files: { readonly [name: string]: string }): string => {
  requireFile(join(packages, 'vite'), 'vite')
  // Unless a teardown comes first, tap removes the folder before it runs the teardowns that stop the project's servers.
  t.teardown(() => {})
  const folder = t.testdir({ 'package.json': '{"type":"module"}', ...files })
  const own = join(folder, 'node_modules/carillon')
  mkdirSync(own, { recursive: true })
  cpSync(fromRoot('package.json'), join(own, 'package.json'))
  symlinkSync(fromRoot('dist'), join(own, 'dist'))
  for (const name of readdirSync(packages)) symlinkSync(join(packages, name), join(folder, 'node_modules', name))
  return folder
}

const example = fromRoot('docs/examples')

/** The files of the application in docs/examples, without what an installation adds. */
export const exampleFiles: readonly string[] = ['.', 'server', 'web'].flatMap((folder) =>
  readdirSync(join(example, folder))
    .filter((name) => /\.(tsx?|js|json|toml|html|css)$/.test(name) && name !== 'package-lock.json')
    .map((name) => join(folder, name)),
)

/** Makes a project with a copy of that application. */
export const exampleProject = (t: Test): string => {
  const folder = projectWith(t, {})
  for (const file of exampleFiles) cpSync(join(example, file), join(folder, file))
  return folder
}
