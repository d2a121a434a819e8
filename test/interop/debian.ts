import { existsSync, readdirSync } from 'node:fs'
import { fromRoot, readText } from '../support/paths.js'

/** Debian packages, each with a file that it installs. install.sh reads the same list. */
const files = new Map(
  Array.from(readText('test/interop/packages').matchAll(/^([a-z]\S*) (\S+)$/gm), ([, name, file]) => [name, file]),
)

/** Returns the path if it exists. Otherwise it throws an error that says what to install. */
export const requireFile = (path: string, name: string): string => {
  if (existsSync(path)) return path
  throw new Error(`${name} is not installed: install it, or run test/interop/install.sh as root`)
}

/** Returns the file of this Debian package, which is usually its program. Throws if it is not installed. */
export const requirePackage = (name: string): string => {
  const file = files.get(name)
  if (file === undefined) throw new Error(`add ${name} to test/interop/packages`)
  return requireFile(file, name)
}

/** Returns a program that test/interop/conda-packages lists. Throws if it is not installed. */
export const requireConda = (name: string): string => requireFile(fromRoot('test/interop/conda/bin', name), name)

export const isRoot = process.getuid?.() === 0

/** The programs of the newest installed PostgreSQL server. */
export const postgresBin = (): string => {
  const all = readdirSync('/usr/lib/postgresql').sort((a, b) => Number(a) - Number(b))
  const version = all.findLast((each) => existsSync(`/usr/lib/postgresql/${each}/bin/postgres`))
  return `/usr/lib/postgresql/${version}/bin`
}
