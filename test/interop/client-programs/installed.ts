import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fromRoot } from '../../support/paths.js'
import type { Program } from './programs.js'

const here = fromRoot('test/interop/client-programs/')

/** Debian packages and a file of each. install.sh reads the same list. */
const files = new Map(
  readFileSync(join(here, 'packages'), 'utf8')
    .trim()
    .split('\n')
    .map((line) => line.split(' ') as [name: string, path: string]),
)

const isInstalled = (name: string): boolean => existsSync(files.get(name) ?? '')

/** The packages that are missing on this machine. */
export const missing = (names: readonly string[]): readonly string[] => names.filter((name) => !isInstalled(name))

export const missingFor = ({ name, needs, command }: Program): readonly string[] =>
  command[0] === process.execPath && !existsSync(join(here, 'node_modules', name)) ? [name] : missing(needs)

const compilers = [
  { needs: ['openjdk-17-jdk-headless'], command: ['javac', '-d', 'BUILD', 'Client.java'] },
  {
    needs: ['golang-go', 'golang-github-gorilla-websocket-dev'],
    command: ['go', 'build', '-o', 'BUILD/client', 'client.go'],
  },
] as const

/** Compiles the programs in Java and Go. Returns the folder that they are in. */
export const build = (): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-clients-'))
  const go = { GO111MODULE: 'off', GOPATH: '/usr/share/gocode', GOCACHE: join(folder, 'cache') }
  for (const { needs, command } of compilers) {
    if (missing(needs).length > 0) continue
    const [file = '', ...args] = command.map((word) => word.replace('BUILD', folder))
    execFileSync(file, args, { cwd: join(here, 'programs'), env: { ...process.env, ...go } })
  }
  return folder
}
