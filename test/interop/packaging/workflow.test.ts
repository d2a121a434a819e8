import { spawnSync } from 'node:child_process'
import { test } from 'tap'
import { root } from '../../support/paths.js'
import { requireConda } from '../debian.js'

test('actionlint accepts the workflow for GitHub', (t) => {
  const { status, stdout } = spawnSync(requireConda('actionlint'), ['.github/workflows/ci.yml'], {
    cwd: root,
    encoding: 'utf8',
  })
  t.strictSame({ status, stdout }, { status: 0, stdout: '' })
  t.end()
})
