// What the Helm chart renders. CARILLON_RECORD_DOCS=1 writes the generated files again.
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { type Test, test } from 'tap'
import { parse } from 'yaml'
import { optionNames, specOf } from '../../../src/config/options.js'
import { kebab, toVariableName } from '../../../src/config/sources.js'
import { compare } from '../../support/compare.js'
import { fromRoot, readText } from '../../support/paths.js'
import { requirePackage } from '../debian.js'
import { manifest, optionsOf } from '../packaging/repository.js'
import { chart, expandVariables, guideValues, render, runHelm } from './chart.js'

const readOptions = (values: object, ip = '10.0.0.1') =>
  optionsOf(['start'], expandVariables(render(values)['StatefulSet/carillon'], 'carillon-0', ip))

const jetstream = { servers: 'nats://nats:4222' }
const observers = { replicaCount: 2 }

const checkGenerated = (t: Test, path: string, text: string): void => {
  if (process.env['CARILLON_RECORD_DOCS']) writeFileSync(fromRoot(path), text)
  t.equal(readText(path), text, 'CARILLON_RECORD_DOCS=1 records an intended change')
}

test('the chart knows every option, and accepts no secret as a value', (t) => {
  const names = optionNames.map((name) => `${kebab(name)}\n`).sort()
  checkGenerated(t, 'docs/deploy/helm/files/options.txt', names.join(''))
  for (const name of optionNames.filter((name) => specOf(name).secret))
    t.throws(() => render({ config: { [kebab(name)]: 'x' } }), /put it into existingSecret/, name)
  t.end()
})

test('helm lint accepts the chart, which has the version of the package', (t) => {
  for (const values of [{}, { ...guideValues, observers }, { jetstream, tls: { enabled: false } }])
    t.match(runHelm(['lint', '--strict', chart], values), '0 chart(s) failed')
  const { version, appVersion } = parse(readText('docs/deploy/helm/Chart.yaml'))
  t.strictSame([version, appVersion], [manifest.version, manifest.version])
  t.end()
})

test('kubernetes.yaml is the chart with its defaults', (t) => {
  const head = `# Three nodes on Kubernetes, generated from the Helm chart. Build the image and create the two Secrets as in
# docs/operations/kubernetes.md, set the image below, and run: kubectl apply -f kubernetes.yaml
`
  const text =
    head + runHelm(['template', 'carillon', chart]).replace(/^(.*(# Source:|managed-by:|helm\.sh\/chart:).*)?\n/gm, '')
  checkGenerated(t, 'docs/deploy/kubernetes.yaml', text)
  t.end()
})

test('wrong values are refused', (t) => {
  for (const [values, error] of [
    [{ image: {} }, /image.repository/],
    [{ replicas: 5 }, /replicas/],
    [{ replicaCount: 0 }, /replicaCount/],
    [{ replicaCount: 2 }, /use 3 or more/],
    [{ replicaCount: 4, config: { quorum: 2 } }, /below the majority of 3/],
    [{ config: { quorum: null } }, /below the majority of 2/],
    [{ config: { corsOrigin: '*' } }, /corsOrigin/],
    [{ config: { 'cors-orign': '*' } }, /config.cors-orign is not an option/],
    [{ config: { listen: '0.0.0.0:80' } }, /config.listen is set by the chart/],
    [{ config: null }, /an empty config/],
    [{ config: { quorum: 4 } }, /above replicaCount/],
    [{ jetstream: { servers: 'nats://user:password@nats' } }, /jetstream.servers/],
    [{ jetstream, observers }, /JetStream has no observers/],
    [{ ingress: { enabled: true } }, /set ingress.host/],
    [{ httpRoute: { enabled: true } }, /set httpRoute.parentRefs/],
  ] as const)
    t.throws(() => render(values), error)
  t.end()
})

test('the values become valid options', (t) => {
  t.strictSame(
    [1, 3, 4, 5].map((replicaCount) => readOptions({ replicaCount }).quorum),
    [1, 2, 3, 3],
  )
  t.strictSame(readOptions({}).corsOrigin, [])
  t.equal(readOptions({ ipv6: true }, 'fd00::1').advertise, '[fd00::1]:7500')
  t.equal(readOptions({ config: { quorum: 2 } }).quorum, 2)
  t.has(readOptions({ jetstream, replicaCount: 2 }), { jetstream: jetstream.servers, stateFile: '' })
  t.has(readOptions({ tls: { enabled: false }, persistence: { enabled: false } }), { tlsCert: '', stateFile: '' })
  const config = {
    'retention-bytes': 100_000_000,
    example: true,
    'publish-rate': 0,
    'jwt-secret-file': null,
    'jwks-url': 'https://a/b',
  }
  t.has(readOptions({ config }), { retentionBytes: 100_000_000, example: true, publishRate: 0, jwtSecretFile: '' })
  t.end()
})

test('the default objects fit together', (t) => {
  const objects = render()
  const set = objects['StatefulSet/carillon']
  const { metadata, spec } = set.spec.template
  for (const name of Object.keys(expandVariables(set, 'a', '10.0.0.1')))
    t.ok(name.startsWith('POD_') || optionNames.map(toVariableName).includes(name), name)
  for (const address of readOptions({}).join) {
    const { publishNotReadyAddresses, selector } = objects[`Service/${address.split(':')[0]}`].spec
    t.ok(publishNotReadyAddresses, 'else the first nodes would not find each other')
    t.has(metadata.labels, selector)
  }
  const { podSelector, ingress } = objects['NetworkPolicy/carillon'].spec
  t.strictSame(ingress, [{ ports: [{ port: 'client' }] }, { ports: [{ port: 'peer' }], from: [{ podSelector }] }])
  t.has(metadata.labels, podSelector.matchLabels)
  t.strictSame(objects['PodDisruptionBudget/carillon'].spec.selector, set.spec.selector)
  const pause = Number(spec.containers[0].lifecycle.preStop.exec.command[1])
  compare(t, spec.terminationGracePeriodSeconds, '>', pause + readOptions({}).drainTimeout)
  t.end()
})

test('the optional objects belong to their release', (t) => {
  const objects = render(guideValues, 'shop')
  const find = (kind: string, suffix = '') => objects[`${kind}/shop-carillon${suffix}`]
  const { annotations } = find('Ingress').metadata
  t.equal(annotations['nginx.ingress.kubernetes.io/proxy-buffering'], 'off')
  compare(
    t,
    Number(annotations['nginx.ingress.kubernetes.io/proxy-read-timeout']),
    '>',
    readOptions({}).longPollTimeout,
  )
  t.has(objects[`Service/${annotations['nginx.ingress.kubernetes.io/default-backend']}`].spec, {
    publishNotReadyAddresses: true,
    ports: [{ targetPort: 'client' }],
  })
  t.has(find('HTTPRoute').spec.rules, [{ backendRefs: [{ name: 'shop-carillon' }], timeouts: { request: '0s' } }])
  t.equal(find('BackendTLSPolicy').spec.validation.hostname, 'shop-carillon')
  t.equal(find('ServiceMonitor').spec.endpoints[0].port, find('Service').spec.ports[0].name)
  t.ok(JSON.parse(find('ConfigMap', '-dashboard').data['carillon.json']).panels)
  const { spec } = find('PrometheusRule')
  for (const { alert, expr } of spec.groups[0].rules)
    t.match(expr, 'namespace="default", service="shop-carillon"', alert)
  execFileSync(requirePackage('prometheus'), ['check', 'rules', 'rules'], {
    cwd: t.testdir({ rules: JSON.stringify(spec) }),
  })
  t.end()
})
