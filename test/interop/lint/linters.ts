// Finds the Python and shell files of a checkout, and runs their linters.
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, statSync } from 'node:fs'
import { extname, join } from 'node:path'
import { readText } from '../../support/paths.js'
import { requireConda } from '../debian.js'

export const exempt: readonly string[] = readText('test/interop/lint/exempt.txt').match(/^[^#\n].*/gm) ?? []

const languages = {
  python: { extensions: ['.py', '.pyi'], shebang: /^#!.*\bpython/ },
  shell: { extensions: ['.sh', '.bash'], shebang: /^#!.*\b(ba|da)?sh\b/ },
}

/** Returns the files of a language that are not exempt, including those that have not been added to git yet. */
export const listFiles = (cwd: string, language: keyof typeof languages): string[] => {
  const { extensions, shebang } = languages[language]
  const args = ['ls-files', '-z', '--cached', '--others', '--exclude-standard']
  const all = execFileSync('git', args, { cwd, encoding: 'utf8' }).split('\0').slice(0, -1)
  const isInLanguage = (file: string): boolean =>
    extensions.includes(extname(file)) || shebang.test(readFileSync(join(cwd, file), 'latin1'))
  const isFile = (file: string) => statSync(join(cwd, file), { throwIfNoEntry: false })?.isFile()
  return all.filter((file) => !exempt.includes(file) && isFile(file) && isInLanguage(file))
}

/** Runs a tool, and returns its findings. They are empty if it succeeds. */
export const runTool = (cwd: string, tool: string, args: readonly string[]): string => {
  const { status, stdout, stderr } = spawnSync(tool, args, { cwd, encoding: 'utf8' })
  return status === 0 ? '' : `${tool} has ended with ${status}:\n${stdout}${stderr}`
}

export const runRuff = (cwd: string, ...args: string[]): string =>
  runTool(cwd, requireConda('ruff'), [...args, '--no-cache', '--', ...listFiles(cwd, 'python')])

export const runShellcheck = (cwd: string): string =>
  runTool(cwd, requireConda('shellcheck'), ['--', ...listFiles(cwd, 'shell')])
