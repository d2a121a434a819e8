import { existsSync, readdirSync } from 'node:fs'
import { readText } from '../support/paths.js'

/** A required Debian package and a file that it installs. install.sh reads the same list. */
const needs = readText('test/interop/packages')
  .trim()
  .split('\n')
  .map((line) => line.split(' ') as [name: string, path: string])

export const python = '/usr/bin/python3'

export const isRoot = process.getuid?.() === 0

/** The reason why these tests can't run here. Some need only a few of the packages. */
export const whyNot = (
  isThere: (path: string) => boolean = existsSync,
  wanted: readonly string[] = needs.map(([name]) => name),
): string | false => {
  const missing = needs.filter(([name, path]) => wanted.includes(name) && !isThere(path)).map(([name]) => name)
  return missing.length === 0 ? false : `not installed: ${missing.join(' ')}`
}

/** The programs of the newest installed PostgreSQL server. */
export const postgresBin = (): string => {
  const all = readdirSync('/usr/lib/postgresql').sort((a, b) => Number(a) - Number(b))
  const version = all.findLast((each) => existsSync(`/usr/lib/postgresql/${each}/bin/postgres`))
  return `/usr/lib/postgresql/${version}/bin`
}
