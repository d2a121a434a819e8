import { execFileSync } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fromRoot } from '../../support/paths.js'
import { requireFile, requirePackage } from '../debian.js'
import type { Program } from './programs.js'

const here = fromRoot('test/interop/client-programs/')

/** Throws if a package that this program needs is not installed. */
export const requireProgram = ({ name, needs, command }: Program): void => {
  if (command[0] === process.execPath) requireFile(join(here, 'node_modules', name), name)
  for (const each of needs) requirePackage(each)
}

const compilers = [
  { needs: [], command: ['javac', '-d', 'BUILD', 'Client.java'] },
  {
    needs: ['golang-github-gorilla-websocket-dev'],
    command: ['go', 'build', '-o', 'BUILD/client', 'client.go'],
  },
] as const

/** Compiles the programs in Java and Go. Returns the folder that they are in. */
export const build = (): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-clients-'))
  const go = { GO111MODULE: 'off', GOPATH: '/usr/share/gocode', GOCACHE: join(folder, 'cache') }
  for (const { needs, command } of compilers) {
    for (const each of needs) requirePackage(each)
    const [file = '', ...args] = command.map((word) => word.replace('BUILD', folder))
    execFileSync(file, args, { cwd: join(here, 'programs'), env: { ...process.env, ...go } })
  }
  return folder
}
