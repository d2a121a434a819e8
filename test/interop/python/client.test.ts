import { test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { runCases, startSite } from './python.js'

test('the Python client with real nodes', async (t) => {
  const { cluster, env } = await startSite(t, ['--retention-count', '5', '--presence-grace', '1'])
  await runCases(t, 'with_nodes.py', { ...env, PIDS: cluster.nodes.map(({ pid }) => pid).join(',') })
})

test('the Python client with servers that misbehave', async (t) => {
  const authority = new Authority(t.testdir({}), 'ca')
  const { cert, key } = authority.issue('node', ['127.0.0.1'])
  await runCases(t, 'with_fakes.py', { CA: authority.file, CERT: cert, KEY: key })
})
