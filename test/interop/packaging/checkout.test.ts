import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { emptyFolder } from './installed.js'
import { root } from './repository.js'

const program = '#!/usr/bin/env node\nconsole.log("built before")\n'

/** A built checkout, whose program prints the version. */
const builtCheckout = (t: Test): string => {
  const folder = emptyFolder(t)
  for (const path of ['package.json', 'build.mjs', 'tsconfig.json', 'tsconfig.build.json'])
    cpSync(join(root, path), join(folder, path))
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
  mkdirSync(join(folder, 'dist/bin'), { recursive: true })
  writeFileSync(join(folder, 'dist/bin/carillon.js'), program, { mode: 0o755 })
  return folder
}

const npm = (folder: string, args: readonly string[]): { readonly status: number | null; readonly stdout: string } => {
  // Without the variables of the npm that runs the tests.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^npm_/i.test(name)))
  return spawnSync('npm', args, {
    cwd: folder,
    encoding: 'utf8',
    env: { ...env, npm_config_cache: join(folder, '.npm') },
  })
}

test('npx runs the program of a checkout that is built, and builds nothing', (t) => {
  const folder = builtCheckout(t)
  t.match(npm(folder, ['exec', '--offline', '--', 'carillon']), { status: 0, stdout: 'built before\n' })
  t.strictSame(readdirSync(join(folder, 'dist'), { recursive: true }).sort(), ['bin', 'bin/carillon.js'])
  t.end()
})

test('a build that fails leaves the program as it was', (t) => {
  const folder = builtCheckout(t)
  mkdirSync(join(folder, 'src'))
  writeFileSync(join(folder, 'src/wrong.ts'), 'export const = wrong\n')
  t.not(npm(folder, ['run', 'build']).status, 0)
  t.equal(readFileSync(join(folder, 'dist/bin/carillon.js'), 'utf8'), program)
  t.end()
})

test('npm pack in a fresh clone says what to run first', (t) => {
  const folder = emptyFolder(t)
  for (const path of ['package.json', 'build.mjs']) cpSync(join(root, path), join(folder, path))
  const result = npm(folder, ['pack'])
  t.match(result, { status: 1, stderr: /Run `npm ci` in the checkout first/ })
  t.notMatch(result, { stderr: /ERR_MODULE_NOT_FOUND/ })
  t.end()
})
