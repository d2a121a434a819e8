import tap, { test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { clients, pythons, runCases, startSite } from './python.js'

// The cases spend most of their time waiting.
tap.jobs = 3

for (const [origin, findPython] of Object.entries(pythons))
  for (const CLIENT of clients) {
    test(`the ${CLIENT} client works with real nodes, with the ${origin} releases`, async (t) => {
      const tracking = ['--track-users', '--track-channels', 'ban:*']
      const { cluster, env } = await startSite(t, ['--retention-count', '5', '--presence-grace', '1', ...tracking])
      const PIDS = cluster.nodes.map(({ pid }) => pid).join(',')
      await runCases(t, findPython(), 'with_nodes.py', { ...env, PIDS, CLIENT })
    })

    test(`the ${CLIENT} client handles misbehaving servers, with the ${origin} releases`, async (t) => {
      const authority = new Authority(t.testdir({}), 'ca')
      const { cert, key } = authority.issue('node', ['127.0.0.1'])
      await runCases(t, findPython(), 'with_fakes.py', { CA: authority.file, CERT: cert, KEY: key, CLIENT })
    })
  }

for (const [origin, findPython] of Object.entries(pythons))
  test(`concurrent publishes share requests, with the ${origin} releases`, async (t) => {
    const { env } = await startSite(t)
    await runCases(t, findPython(), 'batching.py', { ...env, CLIENT: 'asyncio' })
  })
