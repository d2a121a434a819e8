import { cpSync, mkdirSync, readdirSync, symlinkSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { transformSync } from 'esbuild'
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

/**
 * Like `projectWith`, with a copy of the library. Through a link, the hooks would import the repository's React 18
 * instead of the project's React 19.
 */
export const reactProjectWith = (t: Test, files: { readonly [name: string]: string }): string => {
  const folder = projectWith(t, files)
  const dist = join(folder, 'node_modules/carillon/dist')
  unlinkSync(dist)
  for (const name of ['src', 'client']) cpSync(fromRoot('dist', name), join(dist, name), { recursive: true })
  for (const name of ['bin', 'page']) symlinkSync(fromRoot('dist', name), join(dist, name))
  return folder
}

/** Turns a block of TypeScript into a module for such a project. `@/name` becomes the project's file `name.js`. */
export const toJavaScript = (code: string): string =>
  transformSync(code.replace(/'@\/(\w+)'/g, "'./$1.js'"), { loader: 'ts' }).code

const example = fromRoot('docs/examples')

/** The files of the application in docs/examples, without what an installation adds. */
export const exampleFiles: readonly string[] = ['.', 'server', 'web'].flatMap((folder) =>
  readdirSync(join(example, folder))
    .filter((name) => /\.(tsx?|js|json|toml|html|css)$/.test(name) && name !== 'package-lock.json')
    .map((name) => join(folder, name)),
)

/** Makes a project with a copy of that application. */
export const exampleProject = (t: Test): string => {
  const folder = reactProjectWith(t, {})
  for (const file of exampleFiles) cpSync(join(example, file), join(folder, file))
  return folder
}
