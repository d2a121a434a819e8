// `npm run fix:python`: repairs what ruff can, in the files that are not exempt.
import { root } from '../../support/paths.js'
import { runRuff } from './linters.js'

const errors = runRuff(root, 'check', '--fix-only') + runRuff(root, 'format')
process.stderr.write(errors)
process.exitCode = errors === '' ? 0 : 1
