// Runs real nodes with the values that the guide and docs/deploy give for other platforms. No mesh or IPv6 network takes part.
import { readFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { test } from 'tap'
import { mint } from '../../support/auth-server.js'
import { ask } from '../../support/request.js'
import { until } from '../../support/until.js'
import { findCommands, readValues, render, runShell } from './chart.js'
import { home, Pod } from './pod.js'

await runShell(home, findCommands('openssl rand'))

test('pods with IPv6 addresses form a cluster, and the probes reveal nothing but health', async (t) => {
  const set = render({ ipv6: true, config: { workers: 1 } })['StatefulSet/carillon']
  const first = new Pod(t, set, 'carillon-0')
  await until('it lacks a quorum', async () => /members that it needs/.test((await first.status()).unready ?? ''))
  t.ok(await first.passes('startupProbe'))
  t.ok(await first.passes('livenessProbe'))
  t.notOk(await first.passes('readinessProbe'))
  const { origin } = new URL(first.urlOf('readinessProbe'))
  t.notMatch((await ask(origin, 'GET', '/readyz')).text, /members/)
  for (const path of ['/', '/cluster', '/cluster/nodes', '/metrics', '/clients', '/carillon.js', '/main/bus/sse'])
    t.equal((await ask(origin, 'GET', path)).status, 404, path)

  const second = new Pod(t, render({ ipv6: true })['StatefulSet/carillon'], 'carillon-1')
  await Promise.all([first.whenReady(), second.whenReady()])
  t.equal((await second.status()).view.members.length, 2)
})

test('behind a sidecar, each guest has its own rate limit', async (t) => {
  const values = readValues('istio')
  const config = { ...values.config, 'publish-rate': 1, 'publish-burst': 1 }
  const pod = new Pod(t, render({ ...values, config, replicaCount: 1 })['StatefulSet/carillon'], 'sidecar-0')
  await pod.whenReady()
  const key = Buffer.from(readFileSync(join(home, 'carillon-secrets/carillon/jwt-secret'), 'utf8').trim())
  const token = await mint({ sub: undefined, publish: ['a'] }, { key })
  const publish = (guest: string) =>
    new Promise((resolve, reject) => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json', 'x-forwarded-for': guest }
      const options = { method: 'POST', headers, localAddress: '127.0.0.6', agent: false }
      request(`http://${pod.ip}:7400/main/bus/publish`, options, (reply) => resolve(reply.resume().statusCode))
        .on('error', reject)
        .end('{"channel":"a","message":{}}')
    })
  await until('one guest is limited', async () => (await publish('192.0.2.1')) === 429)
  for (const i of [2, 3, 4]) t.equal(await publish(`192.0.2.${i}`), 200)
})
