import { cpSync, mkdirSync, readdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { requireFile } from '../debian.js'

const packages = fromRoot('test/interop/client-programs/node_modules')

/** Makes the folder of a user's project with these files. It has Carillon, Express, React and Vite. */
export const projectWith = (t: Test, files: { readonly [name: string]: string }): string => {
  requireFile(join(packages, 'vite'), 'vite')
  const folder = t.testdir({ 'package.json': '{"type":"module"}', ...files })
  const own = join(folder, 'node_modules/carillon')
  mkdirSync(own, { recursive: true })
  cpSync(fromRoot('package.json'), join(own, 'package.json'))
  symlinkSync(fromRoot('dist'), join(own, 'dist'))
  for (const name of readdirSync(packages)) symlinkSync(join(packages, name), join(folder, 'node_modules', name))
  return folder
}
