import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildSync } from 'esbuild'
import type { Test } from 'tap'
import { root } from './paths.js'

const sources = ['src', 'bin', 'bench', 'package.json']

/** This package as JavaScript, which runs without a TypeScript loader. */
export interface Build {
  readonly folder: string
  /** Its command line. */
  readonly program: string
}

const git = (...args: readonly string[]): Buffer =>
  execFileSync('git', args, { cwd: root, stdio: ['ignore', 'pipe', 'ignore'], maxBuffer: 2 ** 28 })

/** True in this repository's own checkout; false in a copy inside another repository. */
const previous = (): string | undefined => {
  try {
    if (realpathSync(git('rev-parse', '--show-toplevel').toString().trim()) !== realpathSync(root)) return undefined
    return git('rev-parse', '--verify', 'HEAD~1^{commit}').toString().trim()
  } catch {
    return undefined
  }
}

/** The reason why there is no build of the previous commit. */
export const whyNoPrevious = (): string | false => {
  const commit = previous()
  if (commit === undefined) return 'there is no commit before this one here'
  const { dependencies } = JSON.parse(git('show', `${commit}:package.json`).toString())
  const missing = Object.keys(dependencies).filter((name) => !existsSync(join(root, 'node_modules', name)))
  return missing.length === 0 ? false : `the commit before needs ${missing.join(', ')}, not installed any more`
}

const modulesIn = (folder: string, parts: readonly string[]): readonly string[] =>
  parts.flatMap((part) =>
    readdirSync(join(folder, part), { recursive: true, encoding: 'utf8' })
      .filter((path) => path.endsWith('.ts'))
      .map((path) => join(folder, part, path)),
  )

/** Removes only the types, so it takes one second instead of ten. */
const strip = (folder: string, modules: readonly string[], outdir: string, sourcemap = false): void => {
  const paths = { entryPoints: [...modules], outdir, outbase: folder, sourcemap }
  buildSync({ ...paths, format: 'esm', target: 'node20', tsconfigRaw: {} })
}

const compile = (folder: string): Build => {
  strip(folder, modulesIn(folder, ['src', 'bin', 'bench']), join(folder, 'dist'))
  const program = join(folder, JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')).bin.carillon)
  chmodSync(program, 0o755)
  return { folder, program }
}

const newFolder = (t: Pick<Test, 'teardown'>): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  t.teardown(() => rmSync(folder, { recursive: true, force: true }))
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
  return folder
}

export const buildOfPrevious = (t: Pick<Test, 'teardown'>): Build => {
  const folder = newFolder(t)
  execFileSync('tar', ['-x', '-C', folder], { input: git('archive', 'HEAD~1', ...sources) })
  return compile(folder)
}

/** Builds this source. `change` may edit the copied files before. */
export const buildOfThis = (t: Pick<Test, 'teardown'>, change: (folder: string) => void = () => {}): Build => {
  const folder = newFolder(t)
  for (const path of sources) cpSync(join(root, path), join(folder, path), { recursive: true })
  change(folder)
  return compile(folder)
}
