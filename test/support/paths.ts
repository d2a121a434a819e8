// Finds the files of the repository. Data files stay beside the sources, and are not copied to `dist`.
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'

/** Returns the nearest folder with a package.json, from `folder` upwards. */
const findPackageFolder = (folder: string): string => {
  if (existsSync(join(folder, 'package.json'))) return folder
  const parent = dirname(folder)
  if (parent === folder) throw new Error('the tests must run inside a checkout of the repository')
  return findPackageFolder(parent)
}

/**
 * The root of the repository, with a final separator. The depth of this file varies: `npm test` runs it from
 * `dist/test`, and tap's own runner from `test`.
 */
export const root = findPackageFolder(import.meta.dirname) + sep

export const fromRoot = (...path: readonly string[]): string => join(root, ...path)

export const readText = (...path: readonly string[]): string => readFileSync(fromRoot(...path), 'utf8')

/** The built command line. */
export const carillon = fromRoot('dist/bin/carillon.js')
