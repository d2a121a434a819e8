// niquests installs urllib3-future in the place of urllib3. The blocking client cannot use it, and must say so.
import { test } from 'tap'
import { installWheel, run } from '../../interop/python/python.js'
import { requireProgram } from './programs.js'

test('beside niquests, the blocking client names the conflict when it is created', async (t) => {
  const args = ['-B', '-c', 'import carillon; carillon.Client("http://127.0.0.1:2")']
  const creating = run(requireProgram('python', 'niquests'), args, { env: { PYTHONPATH: installWheel() } })
  await t.rejects(creating, /RuntimeError: carillon needs urllib3.*urllib3-future/)
})
