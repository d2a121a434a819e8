// What the Helm chart renders.
import { execFileSync } from 'node:child_process'
import { test } from 'tap'
import { parse } from 'yaml'
import { optionNames, specOf, toKebabCase } from '../../../src/server/config/options.js'
import { toVariableName } from '../../../src/server/config/variables.js'
import { compare } from '../../support/compare.js'
import { readText } from '../../support/paths.js'
import { expectGenerated } from '../../support/recorded.js'
import { requirePackage } from '../debian.js'
import { manifest, optionsOf } from '../packaging/repository.js'
import { chart, expandVariables, guideValues, type Manifest, readValues, render, runHelm } from './chart.js'

const readOptions = (values: object, ip = '10.0.0.1') =>
  optionsOf(['start'], expandVariables(render(values)['StatefulSet/carillon'], 'carillon-0', ip))

const jetstream = { servers: 'nats://nats:4222' }
const observers = { replicaCount: 2 }

/** Returns the pod specs of members and observers. */
const renderPods = (values: Manifest): Manifest[] => {
  const objects = render({ ...values, observers: { ...observers, ...values.observers } })
  return ['StatefulSet/carillon', 'Deployment/carillon-observer'].map((name) => objects[name].spec.template.spec)
}

test('the chart knows every option, and accepts no secret as a value', (t) => {
  const names = optionNames.map((name) => `${toKebabCase(name)}\n`).sort()
  expectGenerated(t, 'docs/deploy/helm/files/options.txt', names.join(''))
  for (const name of optionNames.filter((name) => specOf(name).secret))
    t.throws(() => render({ config: { [toKebabCase(name)]: 'x' } }), /put it into existingSecret/, name)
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
    head +
    runHelm(['template', 'carillon', chart, '--skip-tests']).replace(
      /^(.*(# Source:|managed-by:|helm\.sh\/chart:).*)?\n/gm,
      '',
    )
  expectGenerated(t, 'docs/deploy/kubernetes.yaml', text)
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
    [{ config: { 'health-listen': '' } }, /config.health-listen is set by the chart/],
    [{ livenessProbe: { exec: {} } }, /exec/],
    [{ image: { ...guideValues.image, digest: 'latest' } }, /digest/],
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
    'jwt-audience': 'push',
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
    const { publishNotReadyAddresses, selector, ports } = objects[`Service/${address.split(':')[0]}`].spec
    t.ok(publishNotReadyAddresses, 'else the first nodes would not find each other')
    t.has(metadata.labels, selector)
    t.has(ports.at(-1), { targetPort: 'peer', appProtocol: 'tcp' }, 'else a sidecar would route peers as HTTP')
  }
  const { podSelector, ingress } = objects['NetworkPolicy/carillon'].spec
  t.strictSame(ingress, [
    { ports: [{ port: 'client' }, { port: 'health' }, { port: 15008 }] },
    { ports: [{ port: 'peer' }], from: [{ podSelector }] },
  ])
  t.has(metadata.labels, podSelector.matchLabels)
  t.strictSame(
    objects['PodDisruptionBudget/carillon'].spec,
    { maxUnavailable: 1, selector: set.spec.selector },
    'by default, a member that is not ready is protected, too',
  )
  t.notHas(objects['Pod/carillon-test'].metadata.labels, objects['Service/carillon'].spec.selector, 'it is no node')
  t.equal(readOptions({}).machine, 'host-of-carillon-0')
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

test('probes start no process, use the health port, and take their timing from the values', (t) => {
  const readinessProbe = { periodSeconds: 7, timeoutSeconds: 6, failureThreshold: 5, initialDelaySeconds: 4 }
  for (const { containers } of renderPods({ readinessProbe })) {
    const [container] = containers
    t.strictSame(container.readinessProbe, { httpGet: { path: '/readyz', port: 'health' }, ...readinessProbe })
    for (const probe of ['startupProbe', 'livenessProbe'])
      t.strictSame(container[probe].httpGet, { path: '/livez', port: 'health' })
  }
  const { timeoutSeconds, failureThreshold } = renderPods({})[0].containers[0].livenessProbe
  compare(t, timeoutSeconds * failureThreshold, '>=', 120, 'pods that are only slow are not restarted')
  t.has(readOptions({}), { healthListen: '0.0.0.0:7402', adminListen: '127.0.0.1:7401' })
  t.equal(readOptions({ ipv6: true }, 'fd00::1').healthListen, '[::]:7402')
  t.end()
})

test('pods prefer different zones, and different hosts also in a cluster without zones', (t) => {
  const nodeAffinity = { preferredDuringSchedulingIgnoredDuringExecution: [] }
  const pods = renderPods({ affinity: { nodeAffinity } })
  for (const [i, component] of ['member', 'observer'].entries()) {
    const names = { 'app.kubernetes.io/name': 'carillon', 'app.kubernetes.io/instance': 'carillon' }
    const labelSelector = { matchLabels: { ...names, 'app.kubernetes.io/component': component } }
    t.strictSame(pods[i].topologySpreadConstraints, [
      { maxSkew: 1, topologyKey: 'topology.kubernetes.io/zone', whenUnsatisfiable: 'ScheduleAnyway', labelSelector },
    ])
    const term = { weight: 100, podAffinityTerm: { topologyKey: 'kubernetes.io/hostname', labelSelector } }
    const podAntiAffinity = { preferredDuringSchedulingIgnoredDuringExecution: [term] }
    t.strictSame(pods[i].affinity, { nodeAffinity, podAntiAffinity })
  }
  const own = {
    affinity: { podAntiAffinity: {} },
    topologySpreadConstraints: [{ topologyKey: 'rack', labelSelector: { matchLabels: { a: 'b' } } }],
  }
  const [{ affinity, topologySpreadConstraints }] = renderPods(own)
  t.strictSame({ affinity, topologySpreadConstraints }, own)
  t.end()
})

test('oneMemberPerHost adds to the rules of members, and lets observers share hosts', (t) => {
  const own = { topologyKey: 'rack' }
  const podAntiAffinity = { requiredDuringSchedulingIgnoredDuringExecution: [own] }
  const listRules = (values: object) =>
    renderPods({ oneMemberPerHost: true, ...values }).map(
      ({ affinity }) => affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution,
    )
  const labelSelector = render()['StatefulSet/carillon'].spec.selector
  const rule = { topologyKey: 'kubernetes.io/hostname', labelSelector }
  t.strictSame(listRules({}), [[rule], undefined])
  t.strictSame(listRules({ affinity: { podAntiAffinity } }), [[own, rule], [own]])
  t.end()
})

test('the usual values reach the pods, and observers may have their own', (t) => {
  const digest = `sha256:${'0'.repeat(64)}`
  const same = {
    priorityClassName: 'high',
    runtimeClassName: 'gvisor',
    dnsConfig: { options: [{ name: 'ndots', value: '2' }] },
    initContainers: [{ name: 'init' }],
    automountServiceAccountToken: true,
    nodeSelector: { pool: 'a' },
  }
  const own = { resources: { limits: { memory: '4Gi' } }, nodeSelector: { spot: 'yes' }, priorityClassName: 'low' }
  const [member, observer] = renderPods({
    ...same,
    image: { repository: 'carillon', tag: '1', digest },
    serviceAccount: { name: 'push' },
    securityContext: { runAsUser: 7 },
    extraEnvFrom: [{ secretRef: { name: 'more' } }],
    extraVolumes: [{ name: 'nats', secret: { secretName: 'nats' } }],
    extraVolumeMounts: [{ name: 'nats', mountPath: '/etc/nats' }],
    extraContainers: [{ name: 'sidecar' }],
    observers: own,
  })
  t.has(member, { ...same, serviceAccountName: 'push' })
  const [node, sidecar] = member.containers
  t.has(node, {
    image: `carillon:1@${digest}`,
    envFrom: [{ secretRef: { name: 'more' } }],
    securityContext: { runAsUser: 7, readOnlyRootFilesystem: true },
    resources: { limits: { memory: '3Gi' } },
  })
  t.strictSame([sidecar.name, member.volumes.at(-1).name, node.volumeMounts.at(-1).name], ['sidecar', 'nats', 'nats'])
  const { nodeSelector, priorityClassName, containers } = observer
  t.strictSame({ resources: containers[0].resources, nodeSelector, priorityClassName }, own)
  t.end()
})

test('the usual values reach the other objects', (t) => {
  const annotations = { a: 'b' }
  const service = { type: 'LoadBalancer', externalTrafficPolicy: 'Local', ipFamilyPolicy: 'PreferDualStack' }
  const objects = render(
    {
      ...guideValues,
      nameOverride: 'push',
      commonLabels: { team: 'web' },
      workloadAnnotations: annotations,
      serviceAccount: { create: true, annotations },
      service: { ...service, port: 443, nodePort: 30443 },
      observers: { autoscaling: { enabled: true, maxReplicas: 4 } },
      networkPolicy: { extraIngress: [{ ports: [{ port: 4143 }] }] },
      extraObjects: ['a', 'b'].map((name) => ({ apiVersion: 'v1', kind: 'Secret', metadata: { name } })),
    },
    'push',
  )
  const { 'Secret/a': a, 'Secret/b': b, ...own } = objects
  t.ok(a && b)
  for (const [name, { metadata }] of Object.entries(own)) t.has(metadata.labels, { team: 'web' }, name)
  for (const name of ['ServiceAccount/push', 'StatefulSet/push', 'Deployment/push-observer'])
    t.strictSame(objects[name].metadata.annotations, annotations, name)
  const set = objects['StatefulSet/push']
  t.equal(set.spec.template.spec.serviceAccountName, 'push')
  t.notOk(set.spec.selector.matchLabels.team, 'a selector cannot change later')
  t.has(expandVariables(set, 'a', '10.0.0.1'), { CARILLON_LISTEN: '[::]:7400', CARILLON_ADVERTISE: '10.0.0.1:7500' })
  t.has(objects['Service/push'].spec, { ...service, ports: [{ port: 443, nodePort: 30443 }] })
  t.equal(objects['Ingress/push'].spec.rules[0].http.paths[0].backend.service.port.number, 443)
  t.equal(objects['HTTPRoute/push'].spec.rules[0].backendRefs[0].port, 443)
  t.strictSame(objects['NetworkPolicy/push'].spec.ingress.at(-1), { ports: [{ port: 4143 }] })
  const scaleTargetRef = { kind: 'Deployment', name: 'push-observer' }
  t.has(objects['HorizontalPodAutoscaler/push-observer'].spec, { scaleTargetRef, maxReplicas: 4 })
  t.notOk('replicas' in objects['Deployment/push-observer'].spec, 'else each upgrade would undo the scaling')
  t.end()
})

test('no proxy is trusted by default, and an Ingress or HTTPRoute needs a choice', (t) => {
  t.has(readOptions({}), { trustProxy: { length: 0 }, proxyHops: 0 })
  const { ingress, httpRoute } = guideValues
  for (const values of [{ ingress }, { httpRoute }, { ingress, config: { 'trust-proxy': [], 'proxy-hops': 0 } }])
    t.throws(() => render(values), /set config.trust-proxy to the networks from which/)
  t.equal(readOptions({ ingress, config: { 'proxy-hops': 1 } }).proxyHops, 1)
  t.end()
})

test('an Ingress serves plain HTTP only on request', (t) => {
  const annotationsOf = (ingress: object) =>
    render({ config: guideValues.config, ingress: { ...guideValues.ingress, ...ingress } })['Ingress/carillon'].metadata
      .annotations
  const bothPorts = { 'alb.ingress.kubernetes.io/listen-ports': '[{"HTTP": 80}, {"HTTPS": 443}]' }
  for (const annotations of [{}, bothPorts])
    t.throws(() => annotationsOf({ tlsSecret: '', annotations }), /set ingress.tlsSecret.*set ingress.insecure/)

  t.strictSame(annotationsOf({ className: 'traefik' }), { 'traefik.ingress.kubernetes.io/router.tls': 'true' })
  t.equal(annotationsOf({ className: 'traefik', tlsSecret: '', insecure: true }), undefined)
  t.end()
})

test('only Traefik gets a ServersTransport, which the Service names', (t) => {
  const annotation = 'traefik.ingress.kubernetes.io/service.serverstransport'
  const renderWith = (ingress: object, more = {}) =>
    render({ config: guideValues.config, ingress: { ...guideValues.ingress, ...ingress }, ...more }, 'shop')

  for (const ingress of [{ className: 'traefik' }, { className: 'public', controller: 'traefik' }]) {
    const objects = renderWith(ingress, { service: { annotations: { own: 'kept' } } })
    const { annotations } = objects['Service/shop-carillon'].metadata
    t.strictSame(annotations, { own: 'kept', [annotation]: 'default-shop-carillon@kubernetescrd' })
    const verification = { serverName: 'shop-carillon', rootCAs: [{ secret: 'carillon-tls' }] }
    t.has(objects['ServersTransport/shop-carillon'].spec, verification)
  }

  const withoutTls = renderWith({ className: 'traefik' }, { tls: { enabled: false } })
  t.equal(withoutTls['ServersTransport/shop-carillon'].spec.rootCAs, undefined, 'that Secret may not exist')
  for (const ingress of [{ className: 'nginx' }, { className: 'traefik', enabled: false }])
    t.notMatch(JSON.stringify(renderWith(ingress)), /serverstransport/i)
  t.end()
})

test('behind an HTTPRoute, the status reaches members that are not ready', (t) => {
  const objects = render(guideValues, 'shop')
  const { matches, backendRefs } = objects['HTTPRoute/shop-carillon'].spec.rules[1]
  t.has(matches, [{ path: { value: '/cluster' } }, { path: { value: '/cluster/nodes' } }])
  const [{ name, port }] = backendRefs
  t.has(objects[`Service/${name}`].spec, { publishNotReadyAddresses: true, ports: [{ port, targetPort: 'client' }] })
  t.has(objects[`BackendTLSPolicy/${name}`].spec, { targetRefs: [{ name }], validation: { hostname: 'shop-carillon' } })
  t.end()
})

test("the class nginx also gets the annotations of F5's controller", (t) => {
  t.has(render(guideValues, 'shop')['Ingress/shop-carillon'].metadata.annotations, {
    'nginx.org/websocket-services': 'shop-carillon',
    'nginx.org/ssl-services': 'shop-carillon',
    'nginx.org/proxy-buffering': 'false',
    'nginx.org/proxy-read-timeout': '330s',
  })
  t.end()
})

test('only the controllers of nginx get the annotations of nginx', (t) => {
  const alb = readValues('alb')
  const annotationsOf = (ingress: object) =>
    render({ ...alb, ingress: { ...alb.ingress, ...ingress } })['Ingress/carillon'].metadata.annotations
  t.strictSame(annotationsOf({}), alb.ingress.annotations)
  t.equal(readOptions(alb).keepAliveTimeout, 340)
  for (const ingress of [{ className: '' }, { className: 'public', controller: 'nginx' }])
    t.has(annotationsOf(ingress), { 'nginx.ingress.kubernetes.io/backend-protocol': 'HTTPS' })
  t.end()
})

test('the fields that the API server would add to lists are rendered, so that Argo CD stays in sync', (t) => {
  const objects = render(guideValues)
  t.has(objects['StatefulSet/carillon'].spec.volumeClaimTemplates, [
    { apiVersion: 'v1', kind: 'PersistentVolumeClaim', spec: { volumeMode: 'Filesystem' } },
  ])
  t.has(objects['HTTPRoute/carillon'].spec, {
    parentRefs: [{ group: 'gateway.networking.k8s.io', kind: 'Gateway', name: 'public' }],
    rules: [
      {
        matches: [{ path: { type: 'PathPrefix', value: '/' } }],
        backendRefs: [{ group: '', kind: 'Service', weight: 1 }],
      },
    ],
  })
  t.end()
})
