import { test } from 'tap'
import { isTemporary, resolveHost } from '../../src/server/cluster/mesh/dialer.js'
import { certificateWarnings } from '../../src/server/runtime/tls.js'
import { Authority } from '../support/certificates.js'
import { Cli } from '../support/cli.js'
import { limitsEnv } from '../support/limits.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

test('a name that does not resolve is a warning in the log and in the status', async (t) => {
  const ports = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0']
  const cli = new Cli(['start', ...ports, '--join', 'nowhere.invalid:7500'], limitsEnv({ core: { bootstrapMs: 100 } }))
  t.teardown(() => cli.kill())
  // On a machine without a DNS server, the failure is temporary.
  const effect = (await resolveHost('nowhere.invalid').catch(isTemporary))
    ? 'waits for a DNS server'
    : 'has no other address to try'
  const warning = `nowhere.invalid does not resolve; this node ${effect}: check --join and DNS`
  await cli.shows(new RegExp(`"level":40,.*"reason":"${warning}"`), 'stderr')
  const [, url] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
  const status = (await (await fetch(`${url}/cluster`)).json()) as object
  t.match(status, { warnings: [warning] })
})

test('a node warns of certificates that have expired or expire soon, and measures the time', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  // They are valid for two days.
  const { cert: tlsCert, key: tlsKey } = authority.issue('a')
  const node = await startNode(t, { tlsCert, tlsKey, peerCa: authority.file })
  await until('ready', () => node.ready)
  const { warnings = [], gauges } = node.status()
  t.match(warnings, [/^the certificate of --tls-cert expires on \d{4}-\d\d-\d\d: renew it/, /--peer-ca expires on/])
  for (const name of ['tls_cert_seconds', 'peer_ca_seconds'] as const)
    t.ok(Math.round((gauges[name] ?? 0) / 86_400) === 2, name)
  const ends = [{ option: '--tls-cert', endMs: Date.parse('2026-12-01T10:00:00Z') }] as const
  t.match(certificateWarnings(ends, Date.parse('2026-12-02T00:00:00Z')), [/^.*--tls-cert expired on 2026-12-01: renew/])
  t.strictSame(certificateWarnings(ends, Date.parse('2026-10-02T00:00:00Z')), [])
})
