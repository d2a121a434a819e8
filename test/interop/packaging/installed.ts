import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import type { Test } from 'tap'
import { manifest, root } from './repository.js'

/** A folder outside of the repository. Inside, imports would find the repository's own packages. */
export const emptyFolder = (t: Test): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  t.teardown(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}

/** The files that the Dockerfile copies. */
const sources = ['src', 'bin', 'bench', 'build.mjs', 'tsconfig.json', 'tsconfig.build.json']
const papers = [
  'package.json',
  'package-lock.json',
  'README.md',
  'ARCHITECTURE.md',
  'CONTRIBUTING.md',
  'RELEASING.md',
  'test/README.md',
  'test/simulation/README.md',
  'CHANGELOG.md',
  'SECURITY.md',
  'LICENSE',
  'Dockerfile',
  'compose.yaml',
  'docs',
]

/** The example application writes such files when it is installed, run and built. The package must not have them. */
const leftovers = ['node_modules/a/a.js', 'web/dist/index.html', 'carillon.tgz', 'package-lock.json', 'jwt-secret']

export interface Packed {
  /** The copy of the repository that was built. */
  readonly checkout: string
  readonly tarball: string
  readonly files: readonly string[]
  readonly unpackedBytes: number
}

/** The contents of the published package, built from a copy. Other tests may use `dist`. */
export const pack = (t: Test): Packed => {
  const folder = emptyFolder(t)
  const options = { recursive: true, filter: (path: string) => basename(path) !== 'node_modules' }
  for (const path of [...sources, ...papers]) cpSync(join(root, path), join(folder, path), options)
  for (const path of leftovers.map((name) => join(folder, 'docs/examples', name))) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, '')
  }
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
  execFileSync('git', ['init', '--quiet'], { cwd: folder })
  execFileSync('git', ['remote', 'add', 'origin', 'https://user:password@git.example.org/team/carillon.git'], {
    cwd: folder,
  })
  const args = ['pack', '--json', '--foreground-scripts=false', '--pack-destination', folder]
  const [packed] = JSON.parse(
    execFileSync('npm', args, { cwd: folder, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }),
  )
  return {
    checkout: folder,
    tarball: join(folder, packed.filename),
    files: packed.files.map((file: { readonly path: string }) => file.path).sort(),
    unpackedBytes: packed.unpackedSize,
  }
}

const noNetwork = /ENOTCACHED|ENOTFOUND|EAI_AGAIN|ETIMEDOUT|ECONNREFUSED|ECONNRESET|ENETUNREACH/

/** Installs the packed package without a registry, with links to the repository's dependencies. */
const unpack = (folder: string, tarball: string): void => {
  const modules = join(folder, 'node_modules')
  mkdirSync(join(modules, '.bin'), { recursive: true })
  execFileSync('tar', ['-xzf', tarball, '-C', modules])
  execFileSync('mv', [join(modules, 'package'), join(modules, manifest.name)])
  const listed = execFileSync('npm', ['ls', '--omit=dev', '--all', '--parseable'], { cwd: root, encoding: 'utf8' })
  const own = join(root, 'node_modules/')
  for (const path of listed.split('\n').filter((line) => line.startsWith(own))) {
    const target = join(modules, path.slice(own.length))
    if (path.slice(own.length).includes('node_modules')) continue
    mkdirSync(dirname(target), { recursive: true })
    symlinkSync(path, target)
  }
  symlinkSync(join('..', manifest.name, manifest.bin.carillon), join(modules, '.bin/carillon'))
}

/** A project with this package only. Returns the folder of its programs. */
export const install = (t: Test, tarball: string): string => {
  const folder = emptyFolder(t)
  writeFileSync(join(folder, 'package.json'), '{"private":true,"type":"module"}')
  const args = ['install', '--prefer-offline', '--no-audit', '--no-fund', '--fetch-retries=0', tarball]
  const { status, stderr } = spawnSync('npm', args, { cwd: folder, encoding: 'utf8' })
  if (status !== 0) {
    if (!noNetwork.test(stderr)) throw new Error(stderr)
    t.comment('no registry: what it depends on is taken from the repository')
    rmSync(join(folder, 'node_modules'), { recursive: true, force: true })
    unpack(folder, tarball)
  }
  return folder
}
