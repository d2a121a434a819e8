import { spawnSync } from 'node:child_process'
import { test } from 'tap'
import { root } from '../../support/paths.js'
import { requireConda } from '../debian.js'

test('actionlint accepts the workflows for GitHub', (t) => {
  const files = ['.github/workflows/ci.yml', '.github/workflows/release.yml']
  const { status, stdout } = spawnSync(requireConda('actionlint'), files, {
    cwd: root,
    encoding: 'utf8',
  })
  t.strictSame({ status, stdout }, { status: 0, stdout: '' })
  t.end()
})
