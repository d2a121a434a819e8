import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Tests run as JavaScript from `dist/test`. Their data files stay beside their sources. */
export const root = fileURLToPath(new URL('../../../', import.meta.url))

export const fromRoot = (...path: readonly string[]): string => join(root, ...path)

export const readText = (...path: readonly string[]): string => readFileSync(fromRoot(...path), 'utf8')

/** The built command line. */
export const carillon = fromRoot('dist/bin/carillon.js')
