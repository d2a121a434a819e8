// Builds the wheel and the sdist with the commands of the release workflow.
import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { test } from 'tap'
import { parse } from 'yaml'
import { fromRoot, readText } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { pythons, run, source } from './python.js'

const { version } = JSON.parse(readText('package.json'))
const pythonVersion = version.replace('-rc.', 'rc')

test('the wheel and the sdist build without a warning, and pass the checks for PyPI', async (t) => {
  const cwd = scratchFolder()
  cpSync(source, join(cwd, 'src/sdk/python'), { recursive: true })
  for (const file of ['LICENSE', 'package.json']) cpSync(fromRoot(file), join(cwd, file))
  const env = {
    PATH: [dirname(pythons.current()), process.env['PATH']].join(delimiter),
    GITHUB_SERVER_URL: 'https://example.org',
    GITHUB_REPOSITORY: 'team/carillon',
    GITHUB_REF_NAME: `v${version}`,
  }
  const { steps } = parse(readText('.github/workflows/release.yml')).jobs.build
  const runStep = (title: string) => {
    const step = steps.find(({ name }: { name?: string }) => name === title)
    return run('bash', ['-e', '-c', step.run], { cwd, env })
  }

  await t.resolves(runStep('Check that the tag names the version'))
  const { stdout, stderr } = await runStep('Build the wheel and the sdist')
  t.notMatch(stdout + stderr, /warning|deprecat/i)
  t.equal(stdout.match(/PASSED/g)?.length, 2, 'twine accepts both')
  const name = `carillon_client-${pythonVersion}`
  t.strictSame(readdirSync(join(cwd, 'artifacts/python')).sort(), [`${name}-py3-none-any.whl`, `${name}.tar.gz`])

  await run('python', ['-m', 'zipfile', '--extract', `artifacts/python/${name}-py3-none-any.whl`, 'wheel'], {
    cwd,
    env,
  })
  const metadata = readFileSync(join(cwd, `wheel/${name}.dist-info/METADATA`), 'utf8')
  for (const line of [/^License-Expression: MIT$/m, /^License-File: LICENSE$/m, /^Project-URL: Source, https:/m])
    t.match(metadata, line)

  const installed = readdirSync(join(cwd, 'wheel')).sort()
  t.strictSame(installed, ['carillon', `${name}.dist-info`], 'the wheel has no hook that runs when Python starts')
})

test('the oldest environment has the lower bounds of the package', async (t) => {
  const project = readText('src/sdk/python/pyproject.toml')
  const bounds = [...project.matchAll(/"([\w-]+)>=([\d.]+),</g)]
  t.equal(bounds.length, 3)
  for (const [, name, bound] of bounds)
    t.match(readText('test/interop/python/oldest.txt'), new RegExp(`^${name}==${bound}(\\.0)?$`, 'm'))
  const [, oldest] = /requires-python = ">=(.*)"/.exec(project) ?? []
  t.match(await run(pythons.oldest(), ['--version']), { stdout: `Python ${oldest}.` })
})
