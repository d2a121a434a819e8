import { fileURLToPath } from 'node:url'
import { describeExit } from '../../../../src/tools/cli/program.js'
import { printMessage } from '../../../../src/tools/cli/terminal.js'
import { type VerifyFlags, verify } from '../../../../src/tools/cli/verify.js'

// `carillon verify` for nodes with a planted fault, which the command itself can't start. The first argument names the
// fault, the second one holds the flags as JSON.
const [name = '', flags = '{}'] = process.argv.slice(2)
const usual: VerifyFlags = {
  nodes: 3,
  tenant: 'main',
  faults: [],
  duration: 3,
  rate: 150,
  channels: 3,
  subscribers: 4,
  publishers: 3,
  seed: '1',
  json: false,
}
const program = [...process.execArgv, fileURLToPath(import.meta.url.replace('planted-verify', 'planted-node')), name]
try {
  await verify({ ...usual, ...JSON.parse(flags) }, program)
} catch (error) {
  const { exitCode, message } = describeExit(error)
  printMessage(message)
  process.exitCode = exitCode
}
